<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool HA manager</short>
  <description>The API over TLS.</description>
  <port protocol="tcp" port="5126"/>
</service>

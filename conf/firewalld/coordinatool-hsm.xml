<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool HSM daemon</short>
  <description>Movers and the API, both over TLS.</description>
  <port protocol="tcp" port="5124"/>
  <port protocol="tcp" port="5125"/>
</service>

<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool HSM daemon without TLS</short>
  <description>Movers without TLS. Allow it only from trusted hosts.</description>
  <port protocol="tcp" port="5123"/>
</service>

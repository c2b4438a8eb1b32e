<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool web UI</short>
  <description>HTTPS for browsers.</description>
  <port protocol="tcp" port="8043"/>
</service>

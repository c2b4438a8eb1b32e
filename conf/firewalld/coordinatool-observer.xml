<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool observer</short>
  <description>The metrics and the state of a Lustre server.</description>
  <port protocol="tcp" port="32221"/>
</service>

<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool HA agent</short>
  <description>The connections of the HA managers.</description>
  <port protocol="tcp" port="8000"/>
</service>

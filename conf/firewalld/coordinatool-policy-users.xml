<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>coordinatool policy engine for users</short>
  <description>The commands of ordinary users on login nodes.</description>
  <port protocol="tcp" port="5131"/>
</service>

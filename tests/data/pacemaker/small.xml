<cib crm_feature_set="3.16.2" validate-with="pacemaker-3.8" epoch="7" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config/>
    <nodes><node id="1" uname="a"/><node id="2" uname="b"/><node id="3" uname="c"/></nodes>
    <resources>
      <primitive id="disk" class="ocf" provider="lustre" type="Lustre">
        <instance_attributes id="i1"><nvpair id="n1" name="target" value="/dev/mapper/o"/><nvpair id="n2" name="mountpoint" value="/mnt/o"/></instance_attributes>
        <operations><op id="o1" name="monitor" interval="10s" timeout="20s"/><op id="o2" name="monitor" interval="60s" timeout="30s"><instance_attributes id="o2i"><nvpair id="o2n" name="OCF_CHECK_LEVEL" value="10"/></instance_attributes></op></operations>
      </primitive>
      <primitive id="web" class="systemd" type="httpd"/>
      <primitive id="old" class="lsb" type="thing"/>
      <clone id="ms"><meta_attributes id="msm"><nvpair id="msn" name="promotable" value="true"/></meta_attributes><primitive id="drbd" class="ocf" provider="linbit" type="drbd"><instance_attributes id="di"><nvpair id="dn" name="drbd_resource" value="r0"/></instance_attributes></primitive></clone>
    </resources>
    <constraints>
      <rsc_location id="l1" rsc="disk" node="c" score="-INFINITY"/>
      <rsc_location id="l2" rsc="disk" node="b" score="INFINITY"/>
      <rsc_location id="l3" rsc="disk" node="a" score="-10"/>
      <rsc_order id="oo" first="ms" first-action="promote" then="disk" then-action="start" symmetrical="false"/>
      <rsc_colocation id="cc" rsc="disk" with-rsc="ms" with-rsc-role="Promoted" score="INFINITY"/>
    </constraints>
  </configuration>
  <status/>
</cib>

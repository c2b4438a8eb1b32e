<cib crm_feature_set="3.16.2" validate-with="pacemaker-3.8" epoch="41" num_updates="3" admin_epoch="0" have-quorum="1" dc-uuid="1">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="p1" name="cluster-name" value="fern"/>
        <nvpair id="p2" name="stonith-enabled" value="true"/>
        <nvpair id="p3" name="stonith-timeout" value="90s"/>
        <nvpair id="p4" name="no-quorum-policy" value="freeze"/>
        <nvpair id="p5" name="symmetric-cluster" value="false"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="mds1"/>
      <node id="2" uname="mds2"/>
      <node id="3" uname="oss1"/>
      <node id="4" uname="oss2"/>
    </nodes>
    <resources>
      <primitive id="fence-mds1" class="stonith" type="fence_ipmilan">
        <instance_attributes id="fence-mds1-ia">
          <nvpair id="f1a" name="ip" value="mds1-bmc"/>
          <nvpair id="f1b" name="username" value="fence"/>
          <nvpair id="f1c" name="password" value="geheim1"/>
          <nvpair id="f1d" name="lanplus" value="1"/>
          <nvpair id="f1e" name="pcmk_host_list" value="mds1"/>
          <nvpair id="f1f" name="pcmk_delay_base" value="5s"/>
        </instance_attributes>
        <operations><op id="f1op" name="monitor" interval="60s"/></operations>
      </primitive>
      <primitive id="fence-mds2" class="stonith" type="fence_ipmilan">
        <instance_attributes id="fence-mds2-ia">
          <nvpair id="f2a" name="ip" value="mds2-bmc"/>
          <nvpair id="f2b" name="username" value="fence"/>
          <nvpair id="f2c" name="password" value="geheim2"/>
          <nvpair id="f2d" name="lanplus" value="1"/>
          <nvpair id="f2e" name="pcmk_host_list" value="mds2"/>
        </instance_attributes>
      </primitive>
      <primitive id="fence-oss" class="stonith" type="fence_apc_snmp">
        <instance_attributes id="fence-oss-ia">
          <nvpair id="f3a" name="ip" value="pdu1"/>
          <nvpair id="f3b" name="community" value="privat"/>
          <nvpair id="f3c" name="pcmk_host_map" value="oss1:11;oss2:12"/>
          <nvpair id="f3d" name="pcmk_off_timeout" value="40"/>
        </instance_attributes>
      </primitive>
      <primitive id="kdump" class="stonith" type="fence_kdump">
        <instance_attributes id="kdump-ia">
          <nvpair id="f4a" name="pcmk_host_list" value="oss1 oss2"/>
          <nvpair id="f4b" name="timeout" value="60"/>
        </instance_attributes>
      </primitive>
      <group id="mds">
        <primitive id="mgs" class="ocf" provider="lustre" type="Lustre">
          <instance_attributes id="mgs-ia">
            <nvpair id="r1a" name="target" value="/dev/mapper/mgs"/>
            <nvpair id="r1b" name="mountpoint" value="/mnt/mgs"/>
          </instance_attributes>
          <meta_attributes id="mgs-meta"><nvpair id="r1c" name="migration-threshold" value="3"/><nvpair id="r1d" name="failure-timeout" value="600s"/></meta_attributes>
          <operations>
            <op id="r1o1" name="monitor" interval="20s" timeout="300s"/>
            <op id="r1o2" name="start" interval="0s" timeout="600s"/>
            <op id="r1o3" name="stop" interval="0s" timeout="300s"/>
          </operations>
        </primitive>
        <primitive id="mdt0" class="ocf" provider="lustre" type="Lustre">
          <instance_attributes id="mdt0-ia">
            <nvpair id="r2a" name="target" value="/dev/mapper/mdt0"/>
            <nvpair id="r2b" name="mountpoint" value="/mnt/mdt0"/>
          </instance_attributes>
        </primitive>
      </group>
      <primitive id="pool1" class="ocf" provider="heartbeat" type="ZFS">
        <instance_attributes id="pool1-ia"><nvpair id="r3a" name="pool" value="pool1"/></instance_attributes>
        <operations><op id="r3o1" name="monitor" interval="30s" timeout="60s"/></operations>
      </primitive>
      <primitive id="ost0" class="ocf" provider="lustre" type="Lustre">
        <instance_attributes id="ost0-ia">
          <nvpair id="r4a" name="target" value="pool1/ost0"/>
          <nvpair id="r4b" name="mountpoint" value="/mnt/ost0"/>
          <nvpair id="r4c" name="mountoptions" value="-o acl, user_xattr"/>
        </instance_attributes>
      </primitive>
      <primitive id="ost1" class="ocf" provider="lustre" type="Lustre">
        <instance_attributes id="ost1-ia">
          <nvpair id="r5a" name="target" value="pool1/ost1"/>
          <nvpair id="r5b" name="mountpoint" value="/mnt/ost1"/>
        </instance_attributes>
      </primitive>
      <clone id="healthLNET-clone">
        <primitive id="healthLNET" class="ocf" provider="lustre" type="healthLNET">
          <instance_attributes id="hl-ia"><nvpair id="r6a" name="host_list" value="10.1.0.1@o2ib"/><nvpair id="r6b" name="lctl" value="true"/></instance_attributes>
          <operations><op id="r6o" name="monitor" interval="60s" timeout="60s"/></operations>
        </primitive>
      </clone>
    </resources>
    <constraints>
      <rsc_location id="l1" rsc="mds" node="mds1" score="100"/>
      <rsc_location id="l2" rsc="mds" node="mds2" score="50"/>
      <rsc_location id="l3" rsc="pool1" node="oss1" score="100"/>
      <rsc_location id="l4" rsc="pool1" node="oss2" score="50"/>
      <rsc_location id="l5" rsc="pool1"><rule id="l5r" score="-INFINITY" boolean-op="or"><expression id="l5e1" attribute="pingd" operation="lt" value="1"/><expression id="l5e2" attribute="pingd" operation="not_defined"/></rule></rsc_location>
      <rsc_location id="l6" rsc="healthLNET-clone" node="oss1" score="0"/>
      <rsc_location id="l7" rsc="healthLNET-clone" node="oss2" score="0"/>
      <rsc_location id="l8" rsc-pattern="^ost[0-9]+$"><rule id="l8r" score="0" boolean-op="or"><expression id="l8e1" attribute="#uname" operation="eq" value="oss1"/><expression id="l8e2" attribute="#uname" operation="eq" value="oss2"/></rule></rsc_location>
      <rsc_order id="o1" first="pool1" then="ost0"/>
      <rsc_order id="o2" first="pool1" then="ost1" kind="Mandatory"/>
      <rsc_order id="o3" first="mds" then="ost0" kind="Optional"/>
      <rsc_order id="o4" kind="Serialize"><resource_set id="o4s"><resource_ref id="mdt0"/><resource_ref id="pool1"/></resource_set></rsc_order>
      <rsc_colocation id="c1" rsc="ost0" with-rsc="pool1" score="INFINITY"/>
      <rsc_colocation id="c2" score="INFINITY"><resource_set id="c2s"><resource_ref id="ost1"/><resource_ref id="pool1"/></resource_set></rsc_colocation>
      <rsc_colocation id="c3" rsc="pool1" with-rsc="mds" score="-1000"/>
    </constraints>
    <fencing-topology>
      <fencing-level id="t1" target="oss1" index="1" devices="kdump"/>
      <fencing-level id="t2" target="oss1" index="2" devices="fence-oss"/>
      <fencing-level id="t3" target-pattern="^mds1" index="1" devices="fence-mds1"/>
    </fencing-topology>
    <rsc_defaults><meta_attributes id="rsc-options"><nvpair id="d1" name="resource-stickiness" value="200"/></meta_attributes></rsc_defaults>
    <op_defaults><meta_attributes id="op-options"><nvpair id="d2" name="timeout" value="120s"/></meta_attributes></op_defaults>
  </configuration>
  <status/>
</cib>

<cib validate-with="pacemaker-3.5" crm_feature_set="3.2.0" admin_epoch="0" epoch="0" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="sg-options">
        <nvpair id="sg-options-symmetric-cluster" name="symmetric-cluster" value="false"/>
        <nvpair id="sg-options-no-quorum-policy" name="no-quorum-policy" value="stop"/>
        <nvpair id="sg-options-stonith-enabled" name="stonith-enabled" value="true"/>
        <nvpair id="sg-options-concurrent-fencing" name="concurrent-fencing" value="true"/>
        <nvpair id="sg-options-start-failure-is-fatal" name="start-failure-is-fatal" value="true"/>
        <nvpair id="sg-options-placement-strategy" name="placement-strategy" value="balanced"/>
        <nvpair id="sg-options-dc-deadtime" name="dc-deadtime" value="2s"/>
        <nvpair id="sg-options-load-threshold" name="load-threshold" value="10000%"/>
        <nvpair id="sg-options-cluster-recheck-interval" name="cluster-recheck-interval" value="60s"/>
      </cluster_property_set>
      <cluster_property_set id="sg-applied">
        <nvpair id="sg-applied-sg-generation" name="sg-generation" value="0"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="n1">
        <utilization id="sg-node-1-utilization">
          <nvpair id="sg-node-1-utilization-packages" name="packages" value="1000000000"/>
        </utilization>
      </node>
      <node id="2" uname="n2">
        <utilization id="sg-node-2-utilization">
          <nvpair id="sg-node-2-utilization-packages" name="packages" value="1000000000"/>
        </utilization>
      </node>
      <node id="3" uname="n3">
        <utilization id="sg-node-3-utilization">
          <nvpair id="sg-node-3-utilization-packages" name="packages" value="1000000000"/>
        </utilization>
      </node>
    </nodes>
    <resources>
      <clone id="sg-net-10.0.0.0">
        <primitive id="sg-net-10.0.0.0-agent" class="ocf" provider="heartbeat" type="ethmonitor">
          <instance_attributes id="sg-net-10.0.0.0-parameters1">
            <nvpair id="sg-net-10.0.0.0-parameters1-interface" name="interface" value="eth0"/>
            <nvpair id="sg-net-10.0.0.0-parameters1-name" name="name" value="sg-net-10.0.0.0"/>
            <nvpair id="sg-net-10.0.0.0-parameters1-repeat_count" name="repeat_count" value="1"/>
            <nvpair id="sg-net-10.0.0.0-parameters1-repeat_interval" name="repeat_interval" value="1"/>
            <nvpair id="sg-net-10.0.0.0-parameters1-pktcnt_timeout" name="pktcnt_timeout" value="1"/>
          </instance_attributes>
          <operations>
            <op id="sg-net-10.0.0.0-monitor" name="monitor" interval="2s" timeout="60s"/>
          </operations>
        </primitive>
      </clone>
      <clone id="sg-ping-10.0.0.0">
        <primitive id="sg-ping-10.0.0.0-agent" class="ocf" provider="pacemaker" type="ping">
          <instance_attributes id="sg-ping-10.0.0.0-parameters">
            <nvpair id="sg-ping-10.0.0.0-parameters-host_list" name="host_list" value="10.0.0.254"/>
            <nvpair id="sg-ping-10.0.0.0-parameters-name" name="name" value="sg-ping-10.0.0.0"/>
            <nvpair id="sg-ping-10.0.0.0-parameters-attempts" name="attempts" value="2"/>
            <nvpair id="sg-ping-10.0.0.0-parameters-timeout" name="timeout" value="1"/>
            <nvpair id="sg-ping-10.0.0.0-parameters-dampen" name="dampen" value="0"/>
          </instance_attributes>
          <operations>
            <op id="sg-ping-10.0.0.0-monitor" name="monitor" interval="2s" timeout="60s"/>
          </operations>
        </primitive>
      </clone>
      <clone id="sg-quorum">
        <primitive id="sg-quorum-agent" class="ocf" provider="dsau" type="quorum">
          <operations>
            <op id="sg-quorum-start" name="start" interval="0" timeout="60s" on-fail="ignore"/>
            <op id="sg-quorum-monitor" name="monitor" interval="5s" timeout="60s" on-fail="ignore"/>
            <op id="sg-quorum-stop" name="stop" interval="0" timeout="60s" on-fail="ignore"/>
          </operations>
        </primitive>
      </clone>
      <primitive id="sg-fence-n1-1" class="stonith" type="fence_ipmilan">
        <meta_attributes id="sg-fence-n1-1-meta">
          <nvpair id="sg-fence-n1-1-meta-failure-timeout" name="failure-timeout" value="60s"/>
          <nvpair id="sg-fence-n1-1-meta-resource-stickiness" name="resource-stickiness" value="100"/>
        </meta_attributes>
        <instance_attributes id="sg-fence-n1-1-parameters">
          <nvpair id="sg-fence-n1-1-parameters-pcmk_host_list" name="pcmk_host_list" value="n1"/>
          <nvpair id="sg-fence-n1-1-parameters-pcmk_host_check" name="pcmk_host_check" value="static-list"/>
          <nvpair id="sg-fence-n1-1-parameters-ip" name="ip" value="n1-power"/>
          <nvpair id="sg-fence-n1-1-parameters-password" name="password" value="&lt;&amp;&apos;&gt;"/>
        </instance_attributes>
        <operations>
          <op id="sg-fence-n1-1-monitor" name="monitor" interval="60s" timeout="60s"/>
        </operations>
      </primitive>
      <primitive id="sg-fence-n2-1" class="stonith" type="fence_ipmilan">
        <meta_attributes id="sg-fence-n2-1-meta">
          <nvpair id="sg-fence-n2-1-meta-failure-timeout" name="failure-timeout" value="60s"/>
          <nvpair id="sg-fence-n2-1-meta-resource-stickiness" name="resource-stickiness" value="100"/>
        </meta_attributes>
        <instance_attributes id="sg-fence-n2-1-parameters">
          <nvpair id="sg-fence-n2-1-parameters-pcmk_host_list" name="pcmk_host_list" value="n2"/>
          <nvpair id="sg-fence-n2-1-parameters-pcmk_host_check" name="pcmk_host_check" value="static-list"/>
          <nvpair id="sg-fence-n2-1-parameters-ip" name="ip" value="n2-power"/>
          <nvpair id="sg-fence-n2-1-parameters-password" name="password" value="&lt;&amp;&apos;&gt;"/>
        </instance_attributes>
        <operations>
          <op id="sg-fence-n2-1-monitor" name="monitor" interval="60s" timeout="60s"/>
        </operations>
      </primitive>
      <primitive id="sg-fence-n3-1" class="stonith" type="fence_ipmilan">
        <meta_attributes id="sg-fence-n3-1-meta">
          <nvpair id="sg-fence-n3-1-meta-failure-timeout" name="failure-timeout" value="60s"/>
          <nvpair id="sg-fence-n3-1-meta-resource-stickiness" name="resource-stickiness" value="100"/>
        </meta_attributes>
        <instance_attributes id="sg-fence-n3-1-parameters">
          <nvpair id="sg-fence-n3-1-parameters-pcmk_host_list" name="pcmk_host_list" value="n3"/>
          <nvpair id="sg-fence-n3-1-parameters-pcmk_host_check" name="pcmk_host_check" value="static-list"/>
          <nvpair id="sg-fence-n3-1-parameters-ip" name="ip" value="n3-power"/>
          <nvpair id="sg-fence-n3-1-parameters-password" name="password" value="&lt;&amp;&apos;&gt;"/>
        </instance_attributes>
        <operations>
          <op id="sg-fence-n3-1-monitor" name="monitor" interval="60s" timeout="60s"/>
        </operations>
      </primitive>
      <primitive id="web" class="ocf" provider="dsau" type="package">
        <instance_attributes id="sg-web-parameters">
          <nvpair id="sg-web-parameters-package" name="package" value="web"/>
          <nvpair id="sg-web-parameters-run_script" name="run_script" value="/etc/cmcluster/web/web.sh"/>
          <nvpair id="sg-web-parameters-halt_script" name="halt_script" value="/etc/cmcluster/web/web.sh"/>
          <nvpair id="sg-web-parameters-run_timeout" name="run_timeout" value="60"/>
          <nvpair id="sg-web-parameters-halt_timeout" name="halt_timeout" value="0"/>
          <nvpair id="sg-web-parameters-log" name="log" value="/var/log/a&amp;b.log"/>
          <nvpair id="sg-web-parameters-subnets" name="subnets" value="10.0.0.0"/>
          <nvpair id="sg-web-parameters-services" name="services" value="web_mon=0"/>
        </instance_attributes>
        <operations>
          <op id="sg-web-start" name="start" interval="0" timeout="90s" on-fail="restart"/>
          <op id="sg-web-stop" name="stop" interval="0" timeout="86400s" on-fail="fence"/>
          <op id="sg-web-monitor" name="monitor" interval="10s" timeout="30s" on-fail="fence"/>
          <op id="sg-web-asyncmon" name="asyncmon" interval="0" timeout="30s" on-fail="fence"/>
        </operations>
        <meta_attributes id="sg-web-meta">
          <nvpair id="sg-web-meta-migration-threshold" name="migration-threshold" value="1"/>
          <nvpair id="sg-web-meta-multiple-active" name="multiple-active" value="stop_start"/>
          <nvpair id="sg-web-meta-failure-timeout" name="failure-timeout" value="60s"/>
          <nvpair id="sg-web-meta-resource-stickiness" name="resource-stickiness" value="INFINITY"/>
          <nvpair id="sg-web-meta-priority" name="priority" value="2991"/>
        </meta_attributes>
        <utilization id="sg-web-utilization">
          <nvpair id="sg-web-utilization-packages" name="packages" value="1"/>
        </utilization>
      </primitive>
      <primitive id="db" class="ocf" provider="dsau" type="package">
        <instance_attributes id="sg-db-parameters">
          <nvpair id="sg-db-parameters-package" name="package" value="db"/>
          <nvpair id="sg-db-parameters-run_script" name="run_script" value="/etc/cmcluster/db/db.sh"/>
          <nvpair id="sg-db-parameters-halt_script" name="halt_script" value="/etc/cmcluster/db/db.sh"/>
          <nvpair id="sg-db-parameters-run_timeout" name="run_timeout" value="0"/>
          <nvpair id="sg-db-parameters-halt_timeout" name="halt_timeout" value="0"/>
        </instance_attributes>
        <operations>
          <op id="sg-db-start" name="start" interval="0" timeout="86400s" on-fail="restart"/>
          <op id="sg-db-stop" name="stop" interval="0" timeout="86400s" on-fail="block"/>
          <op id="sg-db-monitor" name="monitor" interval="10s" timeout="30s" on-fail="restart"/>
        </operations>
        <meta_attributes id="sg-db-meta">
          <nvpair id="sg-db-meta-migration-threshold" name="migration-threshold" value="1"/>
          <nvpair id="sg-db-meta-multiple-active" name="multiple-active" value="stop_start"/>
          <nvpair id="sg-db-meta-failure-timeout" name="failure-timeout" value="600s"/>
          <nvpair id="sg-db-meta-resource-stickiness" name="resource-stickiness" value="INFINITY"/>
        </meta_attributes>
        <utilization id="sg-db-utilization">
          <nvpair id="sg-db-utilization-packages" name="packages" value="1"/>
        </utilization>
      </primitive>
      <clone id="logs">
        <meta_attributes id="sg-logs-meta">
          <nvpair id="sg-logs-meta-migration-threshold" name="migration-threshold" value="1"/>
          <nvpair id="sg-logs-meta-multiple-active" name="multiple-active" value="stop_start"/>
          <nvpair id="sg-logs-meta-failure-timeout" name="failure-timeout" value="60s"/>
          <nvpair id="sg-logs-meta-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="sg-logs-agent" class="ocf" provider="dsau" type="package">
          <instance_attributes id="sg-logs-parameters">
            <nvpair id="sg-logs-parameters-package" name="package" value="logs"/>
            <nvpair id="sg-logs-parameters-run_script" name="run_script" value="/etc/cmcluster/logs/logs.sh"/>
            <nvpair id="sg-logs-parameters-halt_script" name="halt_script" value="/etc/cmcluster/logs/logs.sh"/>
            <nvpair id="sg-logs-parameters-run_timeout" name="run_timeout" value="0"/>
            <nvpair id="sg-logs-parameters-halt_timeout" name="halt_timeout" value="0"/>
          </instance_attributes>
          <operations>
            <op id="sg-logs-start" name="start" interval="0" timeout="86400s" on-fail="restart"/>
            <op id="sg-logs-stop" name="stop" interval="0" timeout="86400s" on-fail="block"/>
            <op id="sg-logs-monitor" name="monitor" interval="10s" timeout="30s" on-fail="restart"/>
          </operations>
        </primitive>
      </clone>
    </resources>
    <constraints>
      <rsc_location id="sg-net-10.0.0.0-anywhere" rsc="sg-net-10.0.0.0">
        <rule id="sg-net-10.0.0.0-anywhere-rule" score="0">
          <expression id="sg-net-10.0.0.0-anywhere-node" attribute="#uname" operation="defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-ping-10.0.0.0-anywhere" rsc="sg-ping-10.0.0.0">
        <rule id="sg-ping-10.0.0.0-anywhere-rule" score="0">
          <expression id="sg-ping-10.0.0.0-anywhere-node" attribute="#uname" operation="defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-quorum-anywhere" rsc="sg-quorum">
        <rule id="sg-quorum-anywhere-rule" score="0">
          <expression id="sg-quorum-anywhere-node" attribute="#uname" operation="defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-fence-n1-1-anywhere" rsc="sg-fence-n1-1">
        <rule id="sg-fence-n1-1-anywhere-rule" score="0">
          <expression id="sg-fence-n1-1-anywhere-node" attribute="#uname" operation="defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-fence-n2-1-anywhere" rsc="sg-fence-n2-1">
        <rule id="sg-fence-n2-1-anywhere-rule" score="0">
          <expression id="sg-fence-n2-1-anywhere-node" attribute="#uname" operation="defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-fence-n3-1-anywhere" rsc="sg-fence-n3-1">
        <rule id="sg-fence-n3-1-anywhere-rule" score="0">
          <expression id="sg-fence-n3-1-anywhere-node" attribute="#uname" operation="defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-fence-n1-1-elsewhere" rsc="sg-fence-n1-1" node="n1" score="-1000"/>
      <rsc_location id="sg-fence-n2-1-elsewhere" rsc="sg-fence-n2-1" node="n2" score="-1000"/>
      <rsc_location id="sg-fence-n3-1-elsewhere" rsc="sg-fence-n3-1" node="n3" score="-1000"/>
      <rsc_location id="sg-halted-nodes" rsc-pattern=".*" resource-discovery="never">
        <rule id="sg-halted-nodes-rule" score="-1" boolean-op="and">
          <expression id="sg-halted-nodes-sg-left" attribute="sg-left" operation="defined"/>
          <expression id="sg-halted-nodes-sg-halted" attribute="sg-halted" operation="not_defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-web-at-n2" rsc="web" node="n2" score="1000"/>
      <rsc_location id="sg-web-at-n1" rsc="web" node="n1" score="900"/>
      <rsc_location id="sg-web-at-n3" rsc="web" node="n3" score="899"/>
      <rsc_location id="sg-web-nodeoff" rsc="web">
        <rule id="sg-web-nodeoff-rule" score="-999999" boolean-op="and">
          <expression id="sg-web-nodeoff-off" attribute="sg-off-web" operation="eq" value="1"/>
          <expression id="sg-web-nodeoff-own" attribute="sg-own-web" operation="not_defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-web-net-10.0.0.0" rsc="web">
        <rule id="sg-web-net-10.0.0.0-rule" score="-INFINITY" boolean-op="and">
          <expression id="sg-web-net-10.0.0.0-down" attribute="sg-net-10.0.0.0" operation="lt" value="1" type="number"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-web-ping-10.0.0.0" rsc="web">
        <rule id="sg-web-ping-10.0.0.0-rule" score="-INFINITY" boolean-op="and">
          <expression id="sg-web-ping-10.0.0.0-down" attribute="sg-ping-10.0.0.0" operation="lt" value="1" type="number"/>
        </rule>
      </rsc_location>
      <rsc_colocation id="sg-web-needs-1-place" rsc="web" with-rsc="db" score="INFINITY"/>
      <rsc_order id="sg-web-needs-1-order" first="db" then="web" kind="Mandatory"/>
      <rsc_location id="sg-db-at-n1" rsc="db" node="n1" score="0"/>
      <rsc_location id="sg-db-at-n2" rsc="db" node="n2" score="0"/>
      <rsc_location id="sg-db-at-n3" rsc="db" node="n3" score="0"/>
      <rsc_location id="sg-db-nodeoff" rsc="db">
        <rule id="sg-db-nodeoff-rule" score="-999999" boolean-op="and">
          <expression id="sg-db-nodeoff-off" attribute="sg-off-db" operation="eq" value="1"/>
          <expression id="sg-db-nodeoff-own" attribute="sg-own-db" operation="not_defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-logs-at-n1" rsc="logs" node="n1" score="0"/>
      <rsc_location id="sg-logs-at-n2" rsc="logs" node="n2" score="0"/>
      <rsc_location id="sg-logs-at-n3" rsc="logs" node="n3" score="0"/>
      <rsc_location id="sg-logs-nodeoff" rsc="logs">
        <rule id="sg-logs-nodeoff-rule" score="-999999" boolean-op="and">
          <expression id="sg-logs-nodeoff-off" attribute="sg-off-logs" operation="eq" value="1"/>
          <expression id="sg-logs-nodeoff-own" attribute="sg-own-logs" operation="not_defined"/>
        </rule>
      </rsc_location>
      <rsc_location id="sg-db-noauto" rsc="db">
        <rule id="sg-db-noauto-rule" score="-999999" boolean-op="and">
          <expression id="sg-db-noauto-own" attribute="sg-own-db" operation="not_defined"/>
          <expression id="sg-db-noauto-run" attribute="sg-run-db" operation="not_defined"/>
        </rule>
      </rsc_location>
    </constraints>
    <fencing-topology>
      <fencing-level id="sg-fence-n1-level-1" target="n1" index="1" devices="sg-fence-n1-1"/>
      <fencing-level id="sg-fence-n2-level-1" target="n2" index="1" devices="sg-fence-n2-1"/>
      <fencing-level id="sg-fence-n3-level-1" target="n3" index="1" devices="sg-fence-n3-1"/>
    </fencing-topology>
  </configuration>
  <status/>
</cib>

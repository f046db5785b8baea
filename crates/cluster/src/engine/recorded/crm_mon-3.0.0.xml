<pacemaker-result api-version="2.38" request="crm_mon --output-as=xml --one-shot --inactive">
  <summary>
    <stack type="corosync" pacemakerd-state="running"/>
    <current_dc present="true" version="3.0.0-3.0.0" name="n1" id="1" with_quorum="true" mixed_version="false"/>
    <last_update time="Sat Dec 26 10:51:20 2026" origin="n1"/>
    <last_change time="Sat Dec 26 10:51:12 2026" user="root" client="root" origin="n1"/>
    <nodes_configured number="2"/>
    <resources_configured number="7" disabled="0" blocked="0"/>
    <cluster_options stonith-enabled="true" symmetric-cluster="false" no-quorum-policy="stop" maintenance-mode="false" stop-all-resources="false" stonith-timeout-ms="60000" priority-fencing-delay-ms="0"/>
  </summary>
  <nodes>
    <node name="n1" id="1" online="true" standby="false" standby_onfail="false" maintenance="false" pending="false" unclean="false" health="green" feature_set="3.20.0" shutdown="false" expected_up="true" is_dc="true" resources_running="4" type="member"/>
    <node name="n2" id="2" online="true" standby="false" standby_onfail="false" maintenance="false" pending="false" unclean="false" health="green" feature_set="3.20.0" shutdown="false" expected_up="true" is_dc="false" resources_running="3" type="member"/>
  </nodes>
  <resources>
    <clone id="sg-quorum" multi_state="false" unique="false" maintenance="false" managed="true" disabled="false" failed="false" failure_ignored="false">
      <resource id="sg-quorum-agent" resource_agent="ocf:dsau:quorum" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="n1" id="1" cached="true"/>
      </resource>
      <resource id="sg-quorum-agent" resource_agent="ocf:dsau:quorum" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="n2" id="2" cached="true"/>
      </resource>
    </clone>
    <resource id="sg-fence-n1-1" resource_agent="stonith:fence_lab" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
      <node name="n2" id="2" cached="true"/>
    </resource>
    <resource id="sg-fence-n2-1" resource_agent="stonith:fence_lab" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
      <node name="n1" id="1" cached="true"/>
    </resource>
    <clone id="all" multi_state="false" unique="false" maintenance="false" managed="true" disabled="false" failed="false" failure_ignored="false">
      <resource id="sg-all-agent" resource_agent="ocf:dsau:package" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="n1" id="1" cached="true"/>
      </resource>
      <resource id="sg-all-agent" resource_agent="ocf:dsau:package" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="n2" id="2" cached="true"/>
      </resource>
    </clone>
    <resource id="web" resource_agent="ocf:dsau:package" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
      <node name="n1" id="1" cached="true"/>
    </resource>
  </resources>
  <node_attributes>
    <node name="n1">
      <attribute name="empty" value=""/>
      <attribute name="sg-features" value="1"/>
      <attribute name="sg-halted" value="0"/>
      <attribute name="sg-own-all" value="1"/>
      <attribute name="sg-own-web" value="1"/>
    </node>
    <node name="n2">
      <attribute name="sg-features" value="1"/>
      <attribute name="sg-halted" value="0"/>
      <attribute name="sg-own-all" value="1"/>
    </node>
  </node_attributes>
  <bans>
    <ban id="sg-fence-n2-1-elsewhere" resource="sg-fence-n2-1" node="n2" weight="-1000" promoted-only="false" master_only="false"/>
    <ban id="sg-fence-n1-1-elsewhere" resource="sg-fence-n1-1" node="n1" weight="-1000" promoted-only="false" master_only="false"/>
  </bans>
  <status code="0" message="OK"/>
</pacemaker-result>

<pacemaker-result api-version="2.25" request="attrd_updater --name sg-latest --query --all --output-as=xml">
  <attribute name="sg-latest" value="{&quot;cause&quot;:&quot;cmexec n2 echo \&quot;a\\b\&quot; &lt;&amp;&gt; \u00e4\n&quot;}" host="n1"/>
  <attribute name="sg-latest" value="C:\new\" host="n2"/>
  <status code="0" message="OK"/>
</pacemaker-result>

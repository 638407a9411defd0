<Server port="-1">
  <Service name="Catalina">
    <Connector port="${http.port}"/>
    <Engine name="Catalina" defaultHost="localhost">
      <Host name="localhost" appBase="webapps" workDir="${state.dir}/work" autoDeploy="false" createDirs="false"/>
    </Engine>
  </Service>
</Server>

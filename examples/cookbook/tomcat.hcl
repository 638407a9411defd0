app "tomcat" {
  count = 2
  run {
    artifact = "./tomcat"
    command  = ["/usr/share/tomcat10/bin/catalina.sh", "run"]
    env      = { CATALINA_BASE = ".", CATALINA_TMPDIR = "${state.dir}", JAVA_OPTS = "-Dhttp.port=${port.http} -Dstate.dir=${state.dir}" }
  }
  port "http" {}
  check "http" { grace = "1m" }
}

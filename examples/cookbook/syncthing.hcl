app "syncthing" {
  run {
    command = ["sh", "-ec", "test -e $STHOMEDIR/config.xml || { syncthing generate --home=$STHOMEDIR; sed -i -E 's/(AnnounceEnabled|relaysEnabled|natEnabled|ReportingEnabled)>true/\\1>false/; s/(urAccepted>)0/\\1-1/' $STHOMEDIR/config.xml; }; exec syncthing serve --home=$STHOMEDIR --no-browser --no-restart --no-upgrade"]
    env     = { STHOMEDIR = "${state.dir}" }
  }
  port "sync" { static = 22000 }
  volume "data" {}
  check "tcp" { grace = "1m" }
}

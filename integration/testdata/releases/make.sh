#!/bin/sh
# Usage, as root: make.sh BINARY COMMIT
#
# Runs the ganglion binary of a release, and stores what it writes in the directory COMMIT beside this script:
#
#   backups.tar.gz  a restic repository with backups of the mesh and of each app. In an app's last two, the file
#                   rows has "first" and then "second". The mesh knows the repository as /srv.
#   holder.tar.gz   the data directory of the only voter, h1. It has the mirror of the app mirrored, whose home h2
#                   is lost. The file rows has "first" and "second".
#
# The agents run in namespaces of their own, so the files name no path and no address of the machine.
# All processes end with this script, which is their PID 1. Run one at a time: two runs would share their cgroups.
set -eu
if [ $$ != 1 ]; then
  exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin unshare --mount --net --uts --pid --fork --mount-proc sh "$0" "$@"
fi
here=$(cd "$(dirname "$0")" && pwd) commit=$2 work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$here/$commit" "$work/mnt" "$work/srv"
install -m 755 "$1" "$work/mnt/ganglion"
cp -r "$here/../../../internal/data/restic/restictest/testdata/quick/." "$work/srv"
mount --bind "$work/mnt" /mnt
mount --bind "$work/srv" /srv
mount -t tmpfs tmpfs /run
mkdir /srv/data /srv/index /srv/locks /srv/snapshots
hostname fixture
ip link set lo up
cd /mnt

on() { host=$1; shift; GANGLION_ADDR=unix:/mnt/$host/agent.sock /mnt/ganglion "$@"; }
retry() { for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done; "$@"; }
pack() { tar -czf "$here/$commit/$1" --numeric-owner --sparse -C "$2" "$3"; }
write() { on "$1" exec "$2" -- sh -c "cd \$STATE_DIR; echo $3 rows; chmod 600 rows"; }

# start NAME FLAGS... starts an agent, and sets pid.
start() {
  name=$1; shift
  mkdir -p "$name/etc"
  GANGLION_HOST_ROOT=/mnt/$name /mnt/ganglion agent --config /dev/null --name "$name" --data-dir "/mnt/$name/data" \
    --socket "/mnt/$name/agent.sock" --bind 127.0.0.1 --advertise 127.0.0.1 --driver process "$@" >"$name.log" 2>&1 &
  pid=$!
  retry test -S "$name/agent.sock"
}

# app NAME FIELDS VOLUME prints an app.
app() {
  printf 'app "%s" {\nrun { command = ["sleep", "100000"] }\nupdate { healthy_for = "100ms" }\n%s\nvolume "data" {\n%s\n}\n}\n' "$@"
}
# A recovered mesh adds backups of its own, so keep covers more than two.
backup() { printf 'backup {\nto = "disk"\nschedule = "@yearly"\nkeep { last = 10 }\n%s\n}' "$1"; }
mirror='mirror {
every = "1s"
max_pause = "30s"
}'

start solo
on solo init --name test
echo "quick password" | on solo secret set restic-password
apps=mirrored
{
  printf 'backup_target "disk" {\nrepository = "/srv"\npassword = "restic-password"\ncheck = "@yearly"\nmesh { schedule = "@yearly" }\n}\n'
  app mirrored "" "$mirror
$(backup "")"
  if [ "$commit" != 0715f4f ]; then # release 0.3 backs up only mirrors
    apps="$apps files dumped"
    app files "" "$(backup "files = true")"
    app dumped "" "$(backup 'dump {
command = ["sh", "-c", "cat $STATE_DIR/rows || echo none"]
restore = ["sh", "-c", "cat >$STATE_DIR/rows"]
}')"
  fi
} >saved.hcl
on solo apply saved.hcl
for app in $apps; do
  for row in first second; do
    write solo "$app" "$row >"
    on solo backup now "$app"
  done
done
restic() { RESTIC_PASSWORD="quick password" command restic --no-cache --repo /srv "$@"; }
meshIsSaved() { restic snapshots --no-lock --tag subject=mesh --json | grep -q time; }
retry meshIsSaved
kill $pid && wait $pid
restic unlock --remove-all
restic snapshots --no-lock
pack backups.tar.gz /srv .

start h2 --voter never --ports gossip=8946,mesh=8947,nats=8222,nats_cluster=8223
home=$pid
start h1
on h1 init --name test
on h2 join 127.0.0.1 --token "$(on h1 token create)"
app mirrored 'place { hosts = ["h2"] }' "$mirror" >mirrored.hcl
on h1 apply mirrored.hcl
app mirrored 'place { hosts = ["h1", "h2"] }' "$mirror" >mirrored.hcl
on h1 apply mirrored.hcl
for row in first second; do
  write h1 mirrored "$row >>"
  retry sh -c "grep -rq $row h1/data/apps/.data/*/mirrors/*/data"
done
kill -KILL $home
kill $pid && wait $pid
pack holder.tar.gz /mnt/h1 data

//go:build linux

package install

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// installDropIns gives the instance shop-web@eu an alias, a timer, and drop-ins in all kinds of directories. Each pair of
// directories has a file of one name, which sets a variable to its directory.
const installDropIns = `cd /usr/lib/systemd/system
printf '%s\n' '[Service]' 'ExecStart=/bin/sleep 1' 'Environment="NAMES=%n %N %p %P %i %I %j %J %f %H %l" \' '# a comment \' \
	'"PLACES=%t %S %C %L %E %T %V %u %U %g %G %h"' >shop-web@.service
printf '[Timer]\nOnCalendar=daily\nOnBootSec=\nOnUnitActiveSec=15min\n[Install]\nWantedBy=timers.target\n' >shop-web@.timer
ln -s $PWD/shop-web@.service /etc/systemd/system/store@.service
systemctl enable --quiet shop-web@eu.timer
set -- /etc/systemd/system.control /run/systemd/system.control /etc/systemd/system /run/systemd/system /usr/local/lib/systemd/system $PWD
dirs=$(for top; do for name in shop-web@eu. shop-web@. shop-. shop-@eu. shop-@. store@eu. ''; do echo $top/${name}service.d; done; done)
mkdir -p $dirs; i=0
for a in $dirs; do
	i=$((i+1)); j=0
	for b in $dirs; do
		j=$((j+1))
		[ $j -gt $i ] && [ $(((i+j) % 5)) = 0 -o $j -le $((i+7)) ] || continue
		for dir in $a $b; do printf '[Service]\nEnvironment=V%s_%s=%s LAST=%s\n' $i $j $dir $dir >$dir/$j-$i.conf; done
	done
done
printf '[Service]\nEnvironment=MASKED=1\n' | tee service.d/masked.conf service.d/.hidden.conf >service.d/other.txt
ln -s /dev/null /etc/systemd/system/service.d/masked.conf
systemctl daemon-reload`

// convert reads an installed unit as systemd does, and ties its app to the member, whatever the hostname is.
func TestConvertReadsWhatSystemdReads(t *testing.T) {
	t.Parallel()
	h := boot(t, "reads", "10.88.9.7")
	lonely(t, h)
	h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
	h.must("sh", "-ec", "dpkg --install /root/ganglion.deb; systemctl start ganglion; ganglion init")
	member := strings.ToLower(h.must("cat", "/proc/sys/kernel/hostname"))
	h.must("sh", "-ec", "hostname Renamed.example.org; systemctl restart ganglion")
	h.must("sh", "-ec", installDropIns)

	convert := func(command string) intent.App {
		in, err := hcl.Parse("apps.hcl", []byte(h.must("sh", "-ec", command+" 2>/root/notes || cat /root/notes")))
		if err != nil || len(in.Apps) != 1 {
			t.Fatalf("%s: %v, %d apps\n%s", command, err, len(in.Apps), h.must("cat", "/root/notes"))
		}
		return in.Apps[0]
	}
	shown := h.property("shop-web@eu.service", "Environment")
	want := strings.Split(h.must("sh", "-ec", `echo "$0" | xargs printf '%s\n'`, shown), "\n")
	slices.Sort(want)
	if len(want) < 200 {
		t.Fatalf("systemd has read only %q", want)
	}

	for _, command := range []string{
		"ganglion convert shop-web@eu", "ganglion convert store@eu.service", "ganglion convert shop-web@eu.timer",
		"ganglion convert /etc/systemd/system/timers.target.wants/shop-web@eu.timer", "systemctl cat shop-web@eu | ganglion convert -",
	} {
		app := convert(command)
		var got []string
		for _, name := range slices.Sorted(maps.Keys(app.Run.Env)) {
			if name != "LANG" {
				got = append(got, name+"="+app.Run.Env[name])
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%s:\nonly systemd has %q\nonly the app has %q", command, withoutItems(want, got), withoutItems(got, want))
		}
		if got := fmt.Sprint(app.Name, ", ", app.Schedule, ", ", app.Place.Host); got != "shop-web-eu, @every 15m0s, "+member {
			t.Errorf("%s: %s", command, got)
		}
	}

	h.must("systemctl", "mask", "off.service")
	for command, want := range map[string]string{
		"systemctl cat shop-web@eu.timer off | ganglion convert -":        "no file of off.service",
		"systemctl cat shop-web@eu.timer none 2>&1 | ganglion convert -":  "no file of none.service",
		"SYSTEMD_COLORS=1 systemctl cat shop-web@eu | ganglion convert -": "SYSTEMD_COLORS=0",
		"systemctl cat shop-web@us | ganglion convert -":                  "ganglion convert shop-web@eu.timer",
	} {
		if out, err := h.try("sh", "-c", command+" 2>&1"); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v, want %q\n%.500s", command, err, want, out)
		}
	}

	checkAdvisedDropInHolds(h)

	h.must("systemctl", "stop", "ganglion")
	if app := convert("ganglion convert shop-web@eu"); app.Place.Host != "renamed" || !strings.Contains(h.must("cat", "/root/notes"), "no agent") {
		t.Errorf("without an agent, the app is on %q", app.Place.Host)
	}
}

// checkAdvisedDropInHolds applies a unit with a line that no field stands for, and puts that line where convert advises.
func checkAdvisedDropInHolds(h *host) {
	h.write("/etc/systemd/system/calm.service", "[Service]\nExecStart=/bin/sleep 4321\nRestart=always\nNice=5\n", 0o644)
	notes := h.must("sh", "-ec", "rm -r /etc/systemd/system*/service.d /run/systemd/system*/service.d /usr/lib/systemd/system/service.d "+
		"/usr/local/lib/systemd/system/service.d; ganglion convert calm 2>&1 >/root/calm.hcl")
	advice := regexp.MustCompile(`(Nice=5): .* below (\S+) into (\S+)`).FindStringSubmatch(notes)
	if advice == nil {
		h.t.Fatalf("the notes are %s", notes)
	}

	h.write(advice[3], advice[2]+"\n"+advice[1]+"\n", 0o644)
	h.command("apply", "/root/calm.hcl")
	if nice := h.must("sh", "-ec", `ps -o ni= -p "$(pgrep -fx '/bin/sleep 4321')"`); nice != "5" {
		h.t.Errorf("the copy has the niceness %s", nice)
	}
}

func withoutItems(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(item string) bool { return slices.Contains(others, item) })
}

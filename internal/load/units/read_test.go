package units

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

const (
	etc = "/etc/systemd/system/"
	lib = "/lib/systemd/system/"

	plainService = "[Service]\nRestart=always\nExecStart=/bin/x %n\n"
	dailyTimer   = "[Timer]\nOnCalendar=daily\n"
)

// withLinks adds symbolic links to a box, each given as a path and a target.
func withLinks(m Machine, links ...string) Machine {
	for pair := range slices.Chunk(links, 2) {
		m.Root.(fstest.MapFS)[pair[0][1:]] = &fstest.MapFile{Data: []byte(pair[1]), Mode: fs.ModeSymlink}
	}
	return m
}

// filesFor returns the input of a conversion. An argument is a name, a path or a listing.
func filesFor(m Machine, args []string) (files []File) {
	for _, arg := range args {
		switch text, _ := m.readUnitText(arg); {
		case strings.Contains(arg, "\n"):
			files = append(files, File{Text: []byte(arg)})
		case strings.HasPrefix(arg, "/"):
			files = append(files, File{Path: arg, Text: text})
		default:
			files = append(files, File{Unit: arg})
		}
	}
	return files
}

// describeConversion returns the commands and schedules of the apps and their notes, or the error.
func describeConversion(m Machine, args ...string) string {
	r, err := Convert(filesFor(m, args), m, false)
	if err != nil {
		return err.Error()
	}
	var apps []string
	for _, app := range r.Apps {
		apps = append(apps, strings.TrimSpace(strings.Join(app.Run.Command[1:], " ")+" "+strings.TrimPrefix(app.Schedule, "CRON_TZ=Europe/Berlin ")))
	}
	return fmt.Sprint(apps, r.Notes)
}

func TestInstalledUnitsAreFoundAsSystemdFindsThem(t *testing.T) {
	m := withLinks(box(
		lib+"db.service", plainService, lib+"old.service", plainService, etc+"old.service", plainService+"#", lib+"off.service", plainService,
		"/opt/app.service", plainService, "/tmp/db.service", plainService+"#", etc+"db.service.d/a.conf", "", etc+"app.service.d/a.conf", "[Service]\nUsr=a",
		lib+"job@.service", plainService, lib+"job@.timer", dailyTimer,
		lib+"tidy.service", plainService, lib+"night.timer", dailyTimer+"Unit=clean.service",
		lib+"idle.service", plainService, lib+"idle.timer", dailyTimer,
		lib+"late.service", plainService, lib+"late.timer", "[Timer]\nOnBootSec=5",
		lib+"sync@.service", plainService, lib+"every@.timer", dailyTimer+"Unit=sync@%i.service",
	), etc+"sql.service", lib+"db.service", etc+"off.service", "/dev/null", etc+"app.service", "/opt/app.service",
		lib+"clean.service", "tidy.service", lib+"task@.service", "job@.service", etc+"loop.service", "loop.service",
		etc+"timers.target.wants/job@a.timer", lib+"job@.timer", etc+"multi-user.target.wants/job@b.service", lib+"job@.service",
		lib+"timers.target.wants/night.timer", "../night.timer", etc+"timers.target.wants/late.timer", lib+"late.timer")

	for args, want := range map[string]string{
		"db|sql.service":     "[db.service] []",
		etc + "sql.service":  "[db.service] []",
		"/tmp/db.service":    "these drop-ins are left out: " + etc + "db.service.d/a.conf",
		"app":                "[app.service] [app.service: Usr=",
		"/opt/app.service":   "[app.service] [app.service: Usr=",
		lib + "old.service":  "hides it; run: ganglion convert old.service",
		"off":                "off.service is masked",
		"loop":               "form a loop",
		"none":               "neither a file nor a unit",
		"db.socket":          "neither a service nor a timer",
		"job@a":              "[job@a.service 0 0 * * *]",
		"task@a":             "[job@a.service 0 0 * * *]",
		"job@b":              "[job@b.service] [job@b.service: its timer job@b.timer is not enabled",
		"job@c.timer":        "[job@c.service 0 0 * * *]",
		"every@x.timer":      "[sync@x.service 0 0 * * *]",
		lib + "job@.service": "ganglion convert job@a.timer job@b.service",
		"sync@":              "ganglion convert sync@INSTANCE.service",
		"tidy":               "[tidy.service 0 0 * * *] [tidy.service: night.timer starts it",
		"idle":               "[idle.service] [idle.service: its timer idle.timer is not enabled",
		"late":               "[late.service] [late.service: its timer late.timer",
		"# " + lib + "tidy.service\n" + plainService:                                             "[tidy.service 0 0 * * *]",
		"# " + lib + "job@.service\n" + plainService:                                             "ganglion convert job@a.timer job@b.service",
		"# " + lib + "job@.service\n" + plainService + "\n# " + etc + "job@a.service.d/a.conf\n": "[job@a.service 0 0 * * *]",
	} {
		if got := describeConversion(m, strings.Split(args, "|")...); !strings.Contains(got, want) {
			t.Errorf("%s:\n got %s\nwant %s", args, got, want)
		}
	}
}

func TestDropInsAreReadInTheOrderOfSystemd(t *testing.T) {
	// Each directory hides the files of the later ones.
	dirs := []string{
		"/etc/systemd/system.control/a-b@c.service.d", "/run/systemd/generator.early/a-.service.d", etc + "a-b@c.service.d", etc + "a-b@.service.d",
		etc + "a-.service.d", etc + "a-@c.service.d", etc + "a-@.service.d", "/run/systemd/generator/a-b@.service.d", lib + "a-b@c.service.d",
		etc + "alias@c.service.d", etc + "service.d", lib + "service.d",
	}
	files := []string{lib + "a-b@.service", plainService, etc + "a-b@d.service.d/x.conf", "", etc + "service.d/.x.conf", "", etc + "service.d/x.conf~", ""}
	var want []string
	for i, dir := range dirs {
		for n := range i + 1 {
			files = append(files, fmt.Sprintf("%s/%02d.conf", dir, n), "")
		}
		want = append(want, fmt.Sprintf("%s/%02d.conf", dir, i))
	}

	m := withLinks(box(files...), etc+"alias@.service", lib+"a-b@.service")
	if got, err := newUnitIndex(m, unitDirs).dropInsOf("a-b@c.service"); !slices.Equal(got, want) || err != nil {
		t.Errorf("%v\n got %q\nwant %q", err, got, want)
	}

	m = withLinks(box(lib+"a.service", plainService, lib+"service.d/a.conf", "[Service]\nType=forking"), etc+"a.service.d/a.conf", "/dev/null")
	if got := describeConversion(m, "a"); got != "[a.service] []" {
		t.Errorf("with a masked drop-in: %s", got)
	}
}

// listings are outputs of systemctl cat of several versions, and texts that resemble one.
var listings = map[string]string{
	"# /a.service -> /opt/b.service\n" + plainService + "\n# /a.service.d/b.conf is a mask.\n\n# /b.service\n" + plainService: "[a.service b.service]",
	"# /a.service\n" + plainService + "\n# /a.service\n" + plainService:                                                       "[a.service]",
	"# /a.service\n\n# /etc/a.service\n" + plainService:                                                                       "[a.service]",
	"# /a.service\n[Service]\nExecStart=/bin/x a\\\n\n# /a.service.d/my limits.conf\n[Service]\nUsr=a":                        "[a] [a.service: Usr=",
	"# /a.service\n[Service]\nExecStart=/bin/x \\\n# a \\\n b\rUsr=a":                                                         "[b] [a.service: Usr=",
	"# /a.service\n[Service]\nExecStart=/bin/x " + strings.Repeat("a", 3000):                                                  "aaa]",
	"# /web.service\n[Service]\nExecStart=/bin/x %H %l":                                                                       "[Old.example.org Old]",
	"# /a.service\n" + plainService + "Type=sample\n\n# /service.d/a.conf\n[Service]\nType=simple":                            "[a.service]",

	"# /a.service\n[Service]\nExecStart=/bin/x %H":                           "%H has no known value",
	"# /a.service\n[Service]\nExecStart=/bin/x %s":                           "%s has no known value",
	"# /a.service\n" + plainService + "# Unit b.service is masked.\n":        "no file of b.service",
	"# Unit b.service could not be loaded.\n# /a.service\n" + plainService:   "no file of b.service",
	"# /a.service\n" + plainService + "No files found for b.service.\n":      "no file of b.service",
	"# /a.service\n" + plainService + "\n# /b.service is a mask.\n":          "no file of /b.service",
	"# Warning: a.service changed on disk, …\n# /a.service\n" + plainService: "daemon-reload",
	"\x1b[0;1;34m# /a.service\x1b[0m\n" + plainService:                       "SYSTEMD_COLORS=0",
	"# \x1b]8;;file://h/a.service\a/a.service\x1b]8;;\a\n" + plainService:    "SYSTEMD_URLIFY=0",
	"# /a.service\n" + plainService + "\n# /b.slice\n[Unit]\nAfter=x":        "b.slice is neither",
	"# /a.service\n" + plainService + "# /b.service\n[Service]\nUser=b":      "may begin a file, or be a comment",
	"# /a.service\n" + plainService + "\n# /my dir/b.service\n[Unit]":        "may begin a file, or be a comment",
	"# /a.service\n" + plainService + "\n# /a.service.d/b.conf\nUser=b":      "may begin a file, or be a comment",
	"# /a.service\n" + plainService + "\n# /b.socket.d/b.conf\n[Unit]":       "a drop-in without its unit",
	"# /a@.service\n" + plainService + "\n# /a@.service\n" + plainService:    "it is a template",
	"# /a.service\n.include /lib/a.service\n" + plainService:                 "read .include",
	"# /a.service\n" + plainService + "[Service] User=b":                     "line 4 is no header",
	"# /a.service\n" + plainService + "User=b\x00c":                          "a zero byte",
	"# /a.service\n" + plainService + "Type=Forking":                         "Type=Forking: systemd has no such value",
	"# /a.service\n" + plainService + "DynamicUser=yes # private":            "write one of: yes, no",
	"# /a.service\n" + plainService + "TimeoutStopSec=5 secs":                "write a time",
	"# /a.service\n" + plainService + "[X-Container]\nImage=nginx":           "a quadlet",
	"# /a-b.service\n" + plainService + "\n# /a@b.timer\n" + dailyTimer:      "starts a@b.service; name that unit too",
	"# /a.timer\n" + dailyTimer + "Unit=a.target":                            "which is no service",
}

func TestListingsAreSplitOrRefused(t *testing.T) {
	for text, want := range listings {
		if got := describeConversion(box(), text); !strings.Contains(got, want) {
			t.Errorf("%.200q:\n got %.200s\nwant %s", text, got, want)
		}
	}
}

// FuzzConvert checks that each result is valid HCL, and that no message has a control character. It gives the text as a listing,
// and as an installed template with a drop-in.
func FuzzConvert(f *testing.F) {
	f.Add(shop, "API_TOKEN=a\nB='x\ny'")
	f.Add("# /a.service\n[Service]\nExecStart=x \\\n \"${A}\" $A %i\nEnvironmentFile=/etc/shop.env\n"+
		"\n# /a.timer\n[Timer]\nOnCalendar=Sat,Sun *-1/2-01..07 8:0/15", "A=\"\\")
	for text := range listings {
		f.Add(text, dailyTimer+"OnBootSec=\nOnUnitActiveSec=1h\nUnit=a-b@%i.service")
	}

	f.Fuzz(func(t *testing.T, text, other string) {
		m := withLinks(box("/etc/shop.env", other, lib+"a-b@.service", text, etc+"a-.service.d/a.conf", other, lib+"t@.timer", other),
			etc+"timers.target.wants/t@c.timer", lib+"t@.timer")
		for _, file := range []File{{Text: []byte(text)}, {Unit: "a-b@c"}, {Unit: "a-b@" + other}} {
			r, err := Convert([]File{file}, m, false)
			if message := fmt.Sprint(err, r.Notes); strings.ContainsAny(message, "\x1b\r\x00") {
				t.Fatalf("%q", message)
			}
			if _, parseErr := hcl.Parse("apps.hcl", r.HCL); err == nil && parseErr != nil {
				t.Fatalf("%v\n%s", parseErr, r.HCL)
			}
		}
	})
}

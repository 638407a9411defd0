package units

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// box returns a host with some files, each given as a path and a text. It has the enabled unit web.service and the user shop.
func box(files ...string) Machine {
	root := fstest.MapFS{"etc/systemd/system/web.service": {}, "etc/systemd/system/multi-user.target.wants/web.service": {}}
	for pair := range slices.Chunk(files, 2) {
		root[pair[0][1:]] = &fstest.MapFile{Data: []byte(pair[1])}
	}
	return Machine{Root: root, Name: "box1", Hostname: "Old.example.org", TimeZone: "Europe/Berlin", LookupUser: lookupUserOfBox, LookupGroup: lookupGroupOfBox}
}

// convert converts a text, and checks that its HCL declares the same apps.
func convert(t testing.TB, name, text string, m Machine) Result {
	t.Helper()
	r, err := Convert([]File{{Path: name, Text: []byte(text)}}, m, false)
	if err != nil {
		t.Fatal(err)
	}
	if back, err := hcl.Parse("apps.hcl", r.HCL); err != nil || len(back.Apps) != len(r.Apps) {
		t.Fatalf("%v\n%s", err, r.HCL)
	}
	return r
}

func convertService(t *testing.T, lines string, files ...string) (intent.App, string) {
	t.Helper()
	r := convert(t, "/tmp/web.service", "[Service]\n"+lines+"\n", box(files...))
	return r.Apps[0], fmt.Sprint(r.Notes)
}

func TestExecStartLinesAreSplitAndExpanded(t *testing.T) {
	const env = "Environment=ONE='one' \"TWO='two two' too\" THREE= \"FOUR=a b\"\n"
	for line, want := range map[string][]string{
		`/bin/x a  "b c" 'd "e"' f\tg \s\x41\101`:      {"/bin/x", "a", "b c", `d "e"`, "f\tg", " AA"},
		"/bin/x \\\n  a \\\n# no \\\n; no\n  b":        {"/bin/x", "a", "b"},
		`/bin/x a\\`:                                   {"/bin/x", `a\`},
		`/bin/x --name="a b" "" # c`:                   {"/bin/x", "--name=a b", "", "#", "c"},
		`/bin/x $ONE $TWO $THREE $NONE ${FOUR} x$ONE`:  {"/bin/x", "one", "two two", "too", "a b", "x$ONE"},
		`/bin/x ${NONE} $$ONE $${ONE} ${A:-b} a${ONE}`: {"/bin/x", "", "$ONE", "${$}{ONE}", "${$}{A:-b}", "aone"},
		`:/bin/x $ONE ${ONE}`:                          {"/bin/x", "$ONE", "${$}{ONE}"},
		`-@/bin/x name a`:                              {"/bin/x", "a"},
		`x %n %N %p %t/a 100%% 5% \; ";"`:              {"x", "web.service", "web", "web", "/run/a", "100%", "5%", ";", ";"},
		`/bin/x ${HOME} $USER`:                         {"/bin/x", "/home/shop", "shop"},
	} {
		if app, _ := convertService(t, env+"User=shop\nExecStart="+line); !slices.Equal(app.Run.Command, want) {
			t.Errorf("%s:\n got %q\nwant %q", line, app.Run.Command, want)
		}
	}
}

func TestExecStartPreIsConverted(t *testing.T) {
	for lines, want := range map[string][]string{
		"ExecStartPre=/bin/a 'b c'":                          {"/bin/a", "b c"},
		"ExecStartPre=-/bin/a \"it's\"\nExecStartPre=/bin/b": {"/bin/sh", "-ec", `/bin/a 'it'\''s' || true; /bin/b`},
		"ExecStartPre=/bin/a\nExecStartPre=":                 nil,
		"ExecStartPre=+/bin/a":                               {"/bin/a"},
		"Type=oneshot\nExecStart=/bin/a ; /bin/b":            {"/bin/sh", "-ec", "/bin/a; /bin/b"},
	} {
		if app, _ := convertService(t, lines+"\nExecStart=/bin/x"); !slices.Equal(app.Run.Before, want) {
			t.Errorf("%s: %q, want %q", lines, app.Run.Before, want)
		}
	}
}

func TestEnvironmentFilesAreParsed(t *testing.T) {
	const file = "# comment\n; comment\n A = bare  value # kept \nB='a \\n\nb' \n" +
		"C=\"a \\\"b\\\" \\x $D\"\nD=a\\\nb\\ \nexport E=1\nno value\nF=\nG=\"a\"'b'c\"d\"\n"
	want := map[string]string{
		"A": "bare  value # kept", "B": "a \\n\nb", "C": `a "b" \x $D`,
		"D": "ab ", "F": "", "G": `abc"d"`, "H": "unit", "LANG": "de_DE.UTF-8",
	}
	for _, text := range []string{file, "\ufeff" + strings.ReplaceAll(file, "\n", "\r\n")} {
		app, _ := convertService(t, "EnvironmentFile=/etc/default/%p\nEnvironmentFile=-/none\nEnvironment=A=unit H=unit I=1\nUnsetEnvironment=I\nExecStart=/bin/x",
			"/etc/default/web", text, "/etc/default/locale", "LANG=de_DE.UTF-8")
		if !reflect.DeepEqual(app.Run.Env, want) {
			t.Errorf("got %q\nwant %q", app.Run.Env, want)
		}
	}
}

const shop = `# /etc/systemd/system/shop-web.service
[Unit]
After=network.target shop-worker.service redis.service
[Service]
DynamicUser=yes
EnvironmentFile=/etc/shop.env
ExecStart=/opt/old
UMask=077

# /etc/systemd/system/shop-web.service.d/override.conf
[Service]
ExecStart=
ExecStart=/opt/web --token=${API_TOKEN}
UMask=27

# /etc/systemd/system/shop-report.service
[Service]
Type=oneshot
User=shop
ExecStart=/opt/report /var/lib/shop/shop.db /srv/reports/today
TimeoutStartSec=1h 30min

# /etc/systemd/system/shop-report.timer
[Timer]
OnCalendar=Mon..Fri 03:30 UTC

# /etc/systemd/system/shop-worker.service
[Service]
User=shop
StateDirectory=shop shop/cache
EnvironmentFile=/etc/shop.env
ExecStart=/opt/worker
Restart=on-failure
MemoryMax=1.5G
CPUQuota=50%
KillSignal=INT
`

func TestOutputOfSystemctlCatIsConverted(t *testing.T) {
	m := box("/etc/shop.env", "API_TOKEN=hunter2\nMODE=live\n")
	r := convert(t, "", shop, m)
	web, report, worker := r.Apps[0], r.Apps[1], r.Apps[2]
	secret := map[string]intent.Secret{"shop-api-token": {Env: "API_TOKEN"}}
	for what, pair := range map[string][2]any{
		"command":  {web.Run.Command, []string{"/opt/web", "--token=${secret.shop-api-token.value}"}},
		"umask":    {web.Run.Umask, "0027"},
		"after":    {web.After, []string{"shop-worker"}},
		"wait_for": {web.WaitFor, []string{"redis.service"}},
		"secrets":  {[]any{web.Secrets, worker.Secrets}, []any{secret, secret}},
		"users":    {[]string{web.Run.User, report.Run.User, worker.Run.User}, []string{"", "shop", "shop"}},
		"job":      {[]any{report.Schedule, report.Run.Timeout, report.Restart.Never}, []any{"30 3 * * MON-FRI", 90 * intent.Minute, true}},
		"lender":   {worker.Volumes, map[string]intent.Volume{"data": {Path: "/var/lib/shop", Shared: true}}},
		"borrower": {report.Volumes, map[string]intent.Volume{"data": {Path: "/var/lib/shop", From: "shop-worker:data"}}},
		"limits":   {worker.Resources, intent.Resources{CPULimit: 0.5, MemoryLimit: 1536 * intent.MiB}},
		"stop":     {worker.Stop, intent.Stop{Signal: "SIGINT", Grace: 90 * intent.Second}},
	} {
		if !reflect.DeepEqual(pair[0], pair[1]) {
			t.Errorf("%s: %+v, want %+v", what, pair[0], pair[1])
		}
	}

	notes := fmt.Sprint(r.Notes)
	if strings.Contains(string(r.HCL)+notes, "hunter2") || strings.Count(notes, "ganglion secret set shop-api-token") != 1 ||
		!strings.Contains(notes, "/srv/reports stay on their host") {
		t.Errorf("%s\n%s", notes, r.HCL)
	}
	if saved := convert(t, "", "\ufeff"+strings.ReplaceAll(shop, "\n", "\r\n"), m); !reflect.DeepEqual(saved, r) {
		t.Errorf("with CRLF and a byte-order mark:\n%s", saved.HCL)
	}
}

func TestAnEnvironmentFileThatIsNotTextIsRefused(t *testing.T) {
	for name, text := range map[string]string{
		"Latin-1":        "PW=M\xfcnchen\n",
		"damaged UTF-16": "\xff\xfeP\x00W\x00=\x00\x00\xd8a\x00\n\x00",
	} {
		unit := File{Path: "a.service", Text: []byte("[Service]\nExecStart=/bin/x\nEnvironmentFile=/etc/a")}
		if _, err := Convert([]File{unit}, box("/etc/a", text), false); err == nil || !strings.Contains(err.Error(), "/etc/a: the variable PW is not UTF-8") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestUnitsThatUseOneDirectoryShareItsVolume(t *testing.T) {
	for _, lines := range []string{"StateDirectory=shop/queue", "Environment=SHOP_DSN=file:/var/lib/shop/shop.db"} {
		r := convert(t, "", "# /a.service\n[Service]\nExecStart=/bin/x\n"+lines+"\n\n# /b.service\n[Service]\nExecStart=/bin/x\nStateDirectory=shop\n", box())
		if want := map[string]intent.Volume{"data": {Path: "/var/lib/shop", From: "b:data"}}; !reflect.DeepEqual(r.Apps[0].Volumes, want) {
			t.Errorf("%s: %+v", lines, r.Apps[0].Volumes)
		}
	}
	if app, _ := convertService(t, "ExecStart=/bin/x\nStateDirectory=x data"); len(app.Volumes) != 2 {
		t.Errorf("two directories have the volumes %+v", app.Volumes)
	}
}

func TestCommentWithAUnitPathDoesNotSplitAUnitFile(t *testing.T) {
	if r := convert(t, "", "# /a.service\n# /a.service\n[Service]\n# /b.service\nExecStart=/bin/x\n", box()); len(r.Apps) != 1 {
		t.Errorf("%+v", r.Apps)
	}
}

func TestSystemdStartTimeoutBecomesARunTimeoutOnlyForOneshotUnits(t *testing.T) {
	for kind, want := range map[string]intent.Duration{"oneshot": 30 * intent.Second, "simple": 0} {
		r := convert(t, "", "# /a.service\n[Service]\nExecStart=/bin/x\nTimeoutSec=30\nType="+kind+"\n\n# /a.timer\n[Timer]\nOnCalendar=daily\n", box())
		if got := r.Apps[0].Run.Timeout; got != want {
			t.Errorf("%s: %v", kind, got)
		}
	}
}

func TestFilesBesideAUnitAreRead(t *testing.T) {
	m := box("/lib/systemd/system/web@a.service", "[Service]\nExecStart=/bin/x %i\nUMask=1\nUser=a",
		"/lib/systemd/system/web@.service.d/1.conf", "[Service]\nUMask=2", "/etc/systemd/system/web@.service.d/1.conf", "[Service]\nUser=b",
		"/lib/systemd/system/web@a.timer", "")
	app := convert(t, "/lib/systemd/system/web@a.timer", "[Timer]\nOnCalendar=daily", m).Apps[0]
	if got := fmt.Sprint(app.Name, app.Run.Command, app.Run.Umask, " ", app.Run.User, " ", app.Place.Host,
		" ", app.Schedule); got != "web-a[/bin/x a]0001 b box1 CRON_TZ=Europe/Berlin 0 0 * * *" {
		t.Error(got)
	}
}

func TestUnitConversionReportsEachSettingItCannotConvert(t *testing.T) {
	for line, want := range map[string]string{
		"RootDirectory=/srv":                  "RootDirectory=/srv: this protection is lost",
		"PrivateSomethingNew=yes":             "protection is lost",
		"MemoryMax=50%":                       "this limit is lost",
		"Nice=5":                              "Nice=5: an app has no such field; put the line below [Service] into /etc/systemd/system/ganglion-web-.service.d/",
		"User=shop\nGroup=www-data":           "Group=www-data",
		"KillSignal=SIGSTOP":                  "KillSignal=SIGSTOP: left out",
		"SetCredential=db:hunter2":            "SetCredential=…: declare a secret",
		"Environment=A=a b":                   "quote a value with spaces",
		"Environment=PORT_A=1":                "the agent sets PORT_A",
		"ExecStrat /bin/y":                    "line 2 of web.service is no setting",
		"ExecStop=/bin/y\x1b[2J":              `\x1b[2J`,
		"ExecStop=/bin/y -a hunter2":          "ExecStop=/bin/y …: a stop is a signal",
		"ExecStartPre=/bin/y --token=hunter2": "ExecStartPre=/bin/y …: an argument looks like a password",
		"Environment=OPTS=-Ddb.pass=hunter2":  "OPTS looks like a password",
		"ProtectHome=no\nPIDFile=/a":          "",
		"User=shop\nNoNewPrivileges=1":        "",
	} {
		if _, notes := convertService(t, line+"\nExecStart=/bin/x"); !strings.Contains(notes, want) || (want == "") != (notes == "[]") {
			t.Errorf("%s: the notes are %s, want %q", line, notes, want)
		}
	}
}

func TestUnconvertibleSystemdUnitIsRefusedWithOneReason(t *testing.T) {
	const start = "[Service]\nExecStart=/bin/x\n"
	for _, c := range []struct{ name, text, want string }{
		{"a.service", start + "Type=forking", "must stay in the foreground"},
		{"a@.service", start, "it is a template"},
		{"/home/a/.config/systemd/user/a.service", start, "the unit of a user"},
		{"a.service", "[Service]\nExecStop=/bin/x", "no ExecStart="},
		{"a.service", start + "ExecStart=/bin/y", "several ExecStart="},
		{"a.service", "[Service]\nExecStart=/bin/x 'a", "a quote is not closed"},
		{"a.service", "[Service]\nExecStart=/bin/date +%F", "write its value, or %% for a percent sign"},
		{"a.service", "[Service]\nUser=a\nExecStartPre=/home/a/x\nExecStart=+/bin/x", "an app has one user"},
		{"a.service", "[Service]\nDynamicUser=yes\nExecStart=/bin/rm -r /home/${USER}", "the value of $USER is not known"},
		{"a.service", "[Service]\nExecStart=/bin/x ${CREDENTIALS_DIRECTORY}/key", "is not known here"},
		{"a.service", start + "EnvironmentFile=/etc/none", "convert on the unit's host"},
		{"a.service", "[Service]\nEnvironment=\"ARGS=-v --password=a\"\nExecStart=/bin/x $ARGS", "use --secrets"},
		{"a.service", start + strings.Repeat("Nice=1\n", maxSettings), "more than 2000 settings"},
		{"a.service", strings.Repeat("\n", MaxFile+1), "more than 1 MiB"},
		{"a.service", start + "Environment=PASSWORD=M\xfcnchen", "the line Environment= is not UTF-8"},
		{"a.timer", "[Timer]\nOnCalendar=daily", "a.timer starts a.service; name that unit too"},
		{"", start, "the output of systemctl cat"},
		{"", "# /etc/systemd/system/a.socket\n[Socket]", "neither a service nor a timer"},
	} {
		if _, err := Convert([]File{{Path: c.name, Text: []byte(c.text)}}, box(), false); err == nil ||
			!strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s %.60q: %v, want %q", c.name, c.text, err, c.want)
		}
	}
}

func TestProcessThatWritesToADirectoryIsFound(t *testing.T) {
	if _, err := os.Stat("/proc/self/fd"); err != nil {
		t.Skip("needs /proc")
	}
	dir := t.TempDir()
	db, err := os.Create(filepath.Join(dir, "db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	for name, prepare := range map[string]func(*exec.Cmd){
		"":                func(*exec.Cmd) {},
		"an open file":    func(cmd *exec.Cmd) { cmd.ExtraFiles = []*os.File{db} },
		"state directory": func(cmd *exec.Cmd) { cmd.Env = []string{"STATE_DIRECTORY=/a:" + dir} },
	} {
		cmd := exec.Command("sh", "-c", "echo; read x")
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if prepare(cmd); cmd.Start() != nil {
			t.Fatal("sh does not start")
		}
		out.Read(make([]byte, 1)) // its exec is complete
		if p, found := FindWriter(dir, nil); found != (name != "") || found && p.PID != cmd.Process.Pid {
			t.Errorf("%q: %+v, %v", name, p, found)
		}
		in.Close()
		cmd.Wait()
	}
}

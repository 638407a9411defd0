//go:build linux

package agentcmd

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
)

// configOf parses an agent command line with its environment and a file.
func configOf(t *testing.T, file string, env map[string]string, args ...string) (agent.Config, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "agent.hcl")
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	p := Process{Log: io.Discard, Getenv: func(k string) string { return env[k] }, Version: "v1"}
	cmd := AgentCommand(p)
	var cfg agent.Config
	var err error
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err = agentConfig(p, cmd, path)
		return nil
	}
	cmd.SetArgs(args)
	if err := cmd.Execute(); err != nil {
		t.Fatal(err)
	}
	return cfg, err
}

const fullConfig = `
name        = "file"
data_dir    = "/d"
socket      = "/s"
bind        = "127.0.0.1"
advertise   = "10.0.0.1"
init        = true
seeds       = ["a", "b:1"]
token_file  = "/t"
labels      = { zone = "a", rack = "7,8" }
voter       = "never"
ports       = { gossip = 1, mesh = 0 }
port_range  = "100-200"
nats        = ["nats://x:4222"]
nats_ca     = "/ca"
nats_creds  = "/creds"
nats_stream = true
nats_stream_age = "2d"
nats_stream_size = "1GiB"
http        = "[::1]:7980"
driver      = "process"
services = "forward"
dns = "off"
firewall = "off"
allow_host_blocks = true
allow_run   = true
allow_reboot = true
allow_upgrade = true
reflex_addresses = { "10.0.0.0/24" = "eth0", "fd00::/64" = "br0" }
host_paths = ["/srv/music", "/mnt:ro"]
reflex_units = ["nginx.service", "a@b.timer"]
local_repairs = ["/bin/ip link set eth0 up"]
artifact_cache = "2GiB"
artifact_rate  = "20MiB"
`

func TestEveryConfigKeyParses(t *testing.T) {
	cfg, err := configOf(t, fullConfig, nil)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Logger = nil
	wanted := agent.Config{
		Name: "file", DataDir: "/d", Socket: "/s", Bind: "127.0.0.1", Advertise: "10.0.0.1", Init: true,
		Seeds: []string{"a", "b:1"}, TokenFile: "/t", Labels: map[string]string{"zone": "a", "rack": "7,8"}, Voter: "never",
		Ports: agent.Ports{Gossip: 1, Mesh: 0, NATS: 4222, NATSCluster: 6222}, PortRange: [2]int{100, 200},
		NATS: []string{"nats://x:4222"}, NATSCA: "/ca", NATSCreds: "/creds", Driver: "process", Services: "forward", DNS: "off", Firewall: "off", AllowRun: true,
		AllowReboot: true, AllowUpgrade: true, ReflexUnits: []string{"nginx.service", "a@b.timer"}, Version: "v1", Built: builtAt(debug.ReadBuildInfo()),
		ReflexAddresses: map[string]string{"10.0.0.0/24": "eth0", "fd00::/64": "br0"},
		HostPaths:       []string{"/srv/music", "/mnt:ro"},
		LocalRepairs:    []string{"/bin/ip link set eth0 up"},
		ArtifactCache:   2 << 30, ArtifactRate: 20 << 20, HTTP: "[::1]:7980", NATSStream: true,
	}
	wanted.NATSStreamBounds.Age, wanted.NATSStreamBounds.Bytes = 48*time.Hour, 1<<30
	if wanted.AllowHostBlocks, wanted.OwnKeys = true, cfg.OwnKeys; len(cfg.OwnKeys) != len(knownSettings) || !reflect.DeepEqual(cfg, wanted) {
		t.Errorf("got  %+v\nwant %+v", cfg, wanted)
	}
	for _, s := range knownSettings {
		if !strings.Contains(fullConfig, "\n"+s.key+" ") {
			t.Errorf("key %s is not in this test", s.key)
		}
	}
}

func TestOnlyAnUnsetKeyLeavesHostBlocksToTheJoin(t *testing.T) {
	for text, want := range map[string][2]bool{"": {false, true}, "allow_host_blocks = true": {true, false}, "allow_host_blocks = false": {}} {
		cfg, err := configOf(t, "allow_run = false\n"+text, nil)
		if got := [2]bool{cfg.AllowHostBlocks, cfg.HostBlocksOnJoin}; err != nil || got != want {
			t.Errorf("%q: allowed now and on a join: %v, want %v; %v", text, got, want, err)
		}
		if want != [2]bool{} && !slices.Contains(cfg.OwnKeys, "allow_run") {
			t.Errorf("%q: a block may override allow_run", text)
		}
	}
}

func TestHTTPCanBeTurnedOff(t *testing.T) {
	if cfg, err := configOf(t, fullConfig, map[string]string{"GANGLION_HTTP": "off"}); err != nil || cfg.HTTP != "" {
		t.Errorf("http %q, %v", cfg.HTTP, err)
	}
}

func TestFlagBeatsEnvironmentBeatsFile(t *testing.T) {
	env := map[string]string{
		"GANGLION_NAME": "env", "GANGLION_LABELS": "zone=env,x=1", "GANGLION_SEEDS": "c, d", "GANGLION_INIT": "false",
		"GANGLION_PORTS": "nats=5", "GANGLION_VOTER": "",
	}
	cfg, err := configOf(t, fullConfig, env)
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Name != "env" || cfg.Init || !reflect.DeepEqual(cfg.Labels, map[string]string{"zone": "env", "x": "1"}) ||
		!reflect.DeepEqual(cfg.Seeds, []string{"c", "d"}) || cfg.Voter != "never" || cfg.DataDir != "/d" ||
		cfg.Ports != (agent.Ports{Gossip: 7946, Mesh: 7947, NATS: 5, NATSCluster: 6222}) {
		t.Errorf("environment over file: %+v", cfg)
	}
	cfg, err = configOf(t, fullConfig, env, "--name", "flag", "--init", "--labels", "zone=flag", "--port-range=1-2", "--nats", "embedded")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Name != "flag" || !cfg.Init || cfg.Labels["zone"] != "flag" || cfg.PortRange != [2]int{1, 2} || cfg.NATS != nil || cfg.Seeds[0] != "c" {
		t.Errorf("flags over environment: %+v", cfg)
	}
}

func TestConfigFileSyntaxVariants(t *testing.T) {
	cfg, err := configOf(t, "labels = \"zone=a\"\nseeds = \"a,b\"\nports = { nats = \"9\" }\nnats = \"embedded\"\n", nil)
	if err != nil || cfg.Labels["zone"] != "a" || len(cfg.Seeds) != 2 || cfg.Ports.NATS != 9 || cfg.NATS != nil {
		t.Errorf("%+v, %v", cfg, err)
	}
	cfg, err = configOf(t, "", nil)
	if err != nil || cfg.Ports != agent.DefaultPorts() || cfg.PortRange != [2]int{} {
		t.Errorf("an empty file: %+v, %v", cfg, err)
	}
}

func TestInvalidConfigurationIsExplained(t *testing.T) {
	for _, tc := range []struct {
		name, file string
		env        map[string]string
		args       []string
		line       string
	}{
		{"unknown key", "name = \"a\"\ndata_dri = \"/x\"\n", nil, nil, `agent.hcl:2:1: unknown key "data_dri"; did you mean data_dir?`},
		{"unknown block", "labels {\n}\n", nil, nil, "agent.hcl:1:1: "},
		{"syntax", "name = \n", nil, nil, "agent.hcl:1:"},
		{"wrong type", "\nseeds = { a = 1 }\n", nil, nil, "agent.hcl:2:9: seeds: want a list of strings"},
		{"null", "name = null\n", nil, nil, "agent.hcl:1:8: name: want a value"},
		{"null in a list", "seeds = [\"a\", null]\n", nil, nil, "agent.hcl:1:9: seeds: want a list of strings"},
		{"variable", "name = other\n", nil, nil, "agent.hcl:1:8: "},
		{"unknown port", "ports = { http = 1 }\n", nil, nil, `unknown port "http"`},
		{"port too high", "ports = { mesh = 70000 }\n", nil, nil, "want 0 to 65535"},
		{"range", "port_range = \"9-1\"\n", nil, nil, `agent.hcl:1:1: port_range "9-1": want FIRST-LAST`},
		{"nats", "nats = [\"http://x\"]\n", nil, nil, "want embedded, or nats://"},
		{"age of the stream", "nats_stream_age = \"long\"\n", nil, nil, `agent.hcl:1:1: "long": want a duration`},
		{"bad bool", "", map[string]string{"GANGLION_INIT": "maybe"}, nil, `GANGLION_INIT: "maybe": want true or false`},
		{"bad map", "", nil, []string{"--labels", "zone"}, `--labels: "zone": want key=value`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := configOf(t, tc.file, tc.env, tc.args...)
			if err == nil || !strings.Contains(strings.SplitN(err.Error(), "\n", 2)[0], tc.line) {
				t.Errorf("got %v, want in its first line %q", err, tc.line)
			}
		})
	}
}

func TestAllConfigFileErrorsAreReported(t *testing.T) {
	_, err := configOf(t, "bogus = 1\nseeds = 7\nalso_bogus = 2\n", nil)
	if err == nil {
		t.Fatal("no error")
	}
	got := strings.Split(err.Error(), "\n")
	if len(got) != 3 || !strings.Contains(got[0], ":1:1:") || !strings.Contains(got[1], ":2:9:") || !strings.Contains(got[2], ":3:1:") {
		t.Errorf("got %q", got)
	}
}

func TestNamedConfigurationMustExist(t *testing.T) {
	cmd := AgentCommand(Process{})
	cmd.SetArgs([]string{"--config", "/nosuch/agent.hcl"})
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	if err := cmd.Execute(); api.CodeOf(err) != api.CodeInvalid || !strings.Contains(err.Error(), "/nosuch/agent.hcl: no such file") {
		t.Errorf("a named file: %v", err)
	}
	if _, err := readConfigFile("/nosuch/agent.hcl", false); err != nil {
		t.Errorf("the default file may be absent: %v", err)
	}
}

func TestLogLinesAreFormattedForTheJournal(t *testing.T) {
	var out bytes.Buffer
	p := Process{Log: &out, Getenv: func(string) string { return "8:1" }}
	log := slog.New(logHandler(p)).With("mesh", "lab")
	log.Info("hello", "n", 1)
	log.Error("bad")
	log.Debug("hidden")
	if out.String() != "<6>msg=hello mesh=lab n=1\n<3>msg=bad mesh=lab\n" {
		t.Errorf("in the journal: %q", out.String())
	}
	out.Reset()
	p.Getenv = func(string) string { return "" }
	slog.New(logHandler(p)).Warn("x")
	if !strings.HasPrefix(out.String(), "time=") || !strings.Contains(out.String(), "level=WARN msg=x") {
		t.Errorf("elsewhere: %q", out.String())
	}
}

func TestSettingsAcceptCommonSpellings(t *testing.T) {
	labels, _ := findSetting("labels")
	for _, text := range []string{`zone=a`, `{ zone = "a" }`, `{"zone": "a"}`, `zone="a"`, `zone = 'a'`, `"zone=a"`, "zone=a\r"} {
		if v, err := labels.parseValue(text, "GANGLION_LABELS"); err != nil || len(v.pairs) != 1 || v.pairs["zone"] != "a" {
			t.Errorf("%q: %q, %v", text, v.pairs, err)
		}
	}
	if _, err := labels.parseValue("{ zone = a }", "GANGLION_LABELS"); err == nil || !strings.Contains(err.Error(), "want key=value") {
		t.Errorf("without quotes: %v", err)
	}
	seeds, _ := findSetting("seeds")
	for _, text := range []string{`[::1]:1,b`, `["[::1]:1", "b"]`, `"[::1]:1", "b"`} {
		if v, err := seeds.parseValue(text, "GANGLION_SEEDS"); err != nil || strings.Join(v.list, " ") != "[::1]:1 b" {
			t.Errorf("%q: %q, %v", text, v.list, err)
		}
	}
	for text, refused := range map[string]bool{
		"artifact_rate = 20": true, "artifact_cache = 10": true, "artifact_rate = 500000": false, `artifact_rate = "20K"`: false,
	} {
		v, err := parseConfig("agent.hcl", []byte(text))
		if err == nil {
			_, err = v.toAgentConfig()
		}
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "write a unit") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzSettingValue(f *testing.F) {
	f.Add(`{ zone = "a" }`)
	f.Add(`["a", 'b']`)
	f.Fuzz(func(t *testing.T, text string) {
		for _, k := range []settingKind{kindList, kindMap} {
			if _, err := (setting{kind: k}).parseValue(text, "X"); err != nil && !strings.HasPrefix(err.Error(), "X: ") {
				t.Errorf("%q: %v", text, err)
			}
		}
	})
}

func TestConfigFileAcceptsEditorEncodings(t *testing.T) {
	const text = "name = \"h1\"\r\n"
	for _, saved := range []string{"\ufeff" + text, "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
		if v, err := parseConfig("agent.hcl", []byte(saved)); err != nil || v["name"].text != "h1" {
			t.Errorf("%q: %v, %v", saved, v, err)
		}
	}
	if _, err := parseConfig("agent.hcl", []byte("name =\u00a0\"h1\"\n")); err == nil || !strings.Contains(err.Error(), "U+00A0, a non-breaking space") {
		t.Errorf("an unseen character: %v", err)
	}
}

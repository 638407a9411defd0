package hostadd

import (
	"bytes"
	"context"
	_ "embed" // the scripts
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/hostadd/plan"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login/sshroot"
)

var (
	//go:embed check.sh
	checkScript string
	//go:embed install.sh
	installScript string
	//go:embed restic.sh
	resticScript string
	//go:embed configure.sh
	configureScript string
)

// inspect fills in the facts of a machine by running a script there. It changes nothing.
func (a *adder) inspect(ctx context.Context, m *plan.Machine) (err error) {
	var out bytes.Buffer
	if err := a.SSH.Run(ctx, m.Destination, sshroot.Script{Text: checkScript, Args: []string{plan.ConfigFile}, Stdout: &out}); err != nil {
		return err
	}

	head, config, _ := strings.Cut(out.String(), "\n\n")
	facts := map[string]string{}
	for line := range strings.SplitSeq(head, "\n") {
		key, value, _ := strings.Cut(line, "=")
		facts[key] = value
	}
	m.Hostname, m.BootID, m.Format, m.Arch = facts["hostname"], facts["boot"], facts["format"], facts["arch"]
	m.Systemd, m.Restic, m.Current = facts["systemd"] != "", facts["restic"] != "", facts["current"] != ""
	if m.Config, err = plan.ParseConfig([]byte(config)); err != nil {
		return err
	}

	out.Reset()
	err = a.SSH.Run(ctx, m.Destination, sshroot.Script{Text: `[ ! -e "$1/identity/identity.json" ] || echo yes`, Args: []string{m.Config.DataDir}, Stdout: &out})
	if m.Enrolled = out.Len() > 0; err == nil && m.Current {
		m.Agent, _ = a.agent(m.Destination).Version(ctx) // the plan handles an agent that does not answer
	}
	return err
}

// installRestic installs restic from the machine's package sources. A failure is only a warning, because only backups need it.
func (a *adder) installRestic(ctx context.Context, s plan.Step) {
	a.Progress(s.Name + ": installing restic")
	switch err := a.SSH.Run(ctx, s.Destination, sshroot.Script{Text: resticScript, Args: []string{s.Format}}); {
	case err == nil:
		a.Done(s.Name + ": installed restic")
	case ctx.Err() == nil:
		a.Warn(fmt.Sprintf("%s has no restic 0.14 or later, which backups need, and the install failed: %v; install it there, or fix that and run add again",
			s.Name, err))
	}
}

// setUpAgent installs ganglion and restic on a machine if needed, configures the agent, and starts it.
func (a *adder) setUpAgent(ctx context.Context, s plan.Step) error {
	if p := s.Install; p != nil {
		if err := a.installPackage(ctx, s); err != nil {
			return fmt.Errorf("install %s: %w", textfile.QuoteArgForMessage(p.Path), err)
		}
		a.Done(s.Name + ": installed ganglion " + p.Release)
		if release := a.mesh.LeaderVersion(); release != "" && release != p.Release {
			a.Warn(fmt.Sprintf("%s has %s, and the leader has %s; ganglion upgrade brings all hosts to one release", s.Name, p.Release, release))
		}
	}

	if !s.Restic {
		a.installRestic(ctx, s)
	}
	if s.Config.HostBlocks == "false" {
		a.Warn(s.Name + " takes no host blocks, because its " + plan.ConfigFile + " says so")
	}

	if !s.Restart {
		return nil
	}
	a.Progress(s.Name + ": starting the agent")
	a.agent(s.Destination).Close() // drop the client's connections, which the agent's restart would break
	if err := a.SSH.Run(ctx, s.Destination, sshroot.Script{Text: configureScript, Args: []string{plan.ConfigFile, s.Append}}); err != nil {
		return fmt.Errorf("start the agent: %w", err)
	}
	return nil
}

func (a *adder) installPackage(ctx context.Context, s plan.Step) error {
	file, err := os.Open(s.Install.Path)
	if err != nil {
		return err
	}
	defer file.Close()
	var sent, shown int64
	sending := writerFunc(func(b []byte) {
		if sent += int64(len(b)); sent*100/s.Install.Size > shown {
			shown = sent * 100 / s.Install.Size
			a.Progress(fmt.Sprintf("%s: sending the package, %d%%", s.Name, shown))
		}
	})
	return a.SSH.Run(ctx, s.Destination, sshroot.Script{
		Text: installScript, Args: []string{s.Format, fmt.Sprint(s.Install.Size), fmt.Sprint(int(a.Timeout.Seconds()))},
		Stdin:  io.TeeReader(file, sending),
		Stdout: writerFunc(func(b []byte) { a.Progress(s.Name + ": " + textfile.OneLine(string(b))) }),
	})
}

// writerFunc is an io.Writer that passes each write to a function.
type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) {
	f(b)
	return len(b), nil
}

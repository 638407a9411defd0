package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// operation is one row of BenchmarkCostOfCommands: the same work by the command, by its route and by its Go call. Each of the
// three may be absent. Commands and scripts run in the directory of the first host.
//
// In all texts, $N is a number that is new in each run, $ADDR is the address of the host, $INTENTS is the field declared as
// JSON, and $PREPARED is the output of the field prepare.
type operation struct {
	command string // the arguments of ganglion
	stdin   string
	exit    int    // the exit code of the command
	login   bool   // the command uses https, and a token with grants
	route   string // method, path, and optionally a body
	call    func(m *costMesh) error

	label    string // the name of the row; default: the command
	writes   bool   // the agents may go on working after the answer
	declared string // written to declared.hcl before each run
	prepare  string // a script that runs before each run, and is not measured
	floor    string // a script that does the least work that the operation needs
}

func (op operation) name() string { return cmp.Or(op.label, op.command) }

// wayToRun runs an operation once. It returns the size of the answer and the CPU time of the client.
type wayToRun struct {
	name string
	run  func(*costMesh, operation) (cost, error)
}

func (op operation) ways() (ways []wayToRun) {
	if op.command != "" {
		ways = append(ways, wayToRun{"command", (*costMesh).runCommand})
	}
	if op.route != "" {
		ways = append(ways, wayToRun{"route", (*costMesh).runRoute})
	}
	if op.call != nil {
		ways = append(ways, wayToRun{"Go", (*costMesh).runCall})
	}
	return ways
}

// cost is the result of one run.
type cost struct {
	cpu, wall   time.Duration
	answerBytes int64
}

// measure repeats a quick operation, and returns the run with the median CPU time. After an error it returns zero.
func (m *costMesh) measure(op operation, run func(operation) (cost, error)) cost {
	const maxRuns, enough = 5, 200 * time.Millisecond
	var runs []cost
	for begun := time.Now(); len(runs) < maxRuns && time.Since(begun) < enough; {
		c, err := m.measureOnce(op, run)
		if err != nil {
			m.b.Errorf("%s, %s mesh: %v", op.name(), m.size.age(), err)
			return cost{}
		}
		runs = append(runs, c)
	}
	slices.SortFunc(runs, func(a, b cost) int { return cmp.Compare(a.cpu, b.cpu) })
	return runs[(len(runs)-1)/2]
}

// measureOnce prepares one run, and adds its wall time and the CPU time of the agents.
func (m *costMesh) measureOnce(op operation, run func(operation) (cost, error)) (cost, error) {
	if err := m.prepareRun(op); err != nil {
		return cost{}, fmt.Errorf("prepare: %w", err)
	}

	before, begun := agentsCPU(m.b, m.Rig), time.Now()
	c, err := run(op)
	c.wall = time.Since(begun)
	if op.writes {
		m.awaitIdle()
	}
	c.cpu += agentsCPU(m.b, m.Rig) - before
	return c, err
}

func (m *costMesh) prepareRun(op operation) error {
	m.runs++
	if op.declared != "" {
		text := m.expand(op.declared)
		intents, err := hcl.Parse(m.host.File("declared.hcl", text), []byte(text))
		if err != nil {
			return err
		}
		m.intentsJSON = string(must(json.Marshal(intents)))
	}
	if op.prepare == "" {
		return nil
	}

	var errs strings.Builder
	cmd := m.script(op.prepare)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%w: %s%s", err, out, &errs)
	}
	m.prepared = strings.TrimSpace(string(out))
	if op.writes {
		m.awaitIdle()
	}
	return nil
}

func (m *costMesh) expand(text string) string {
	return strings.NewReplacer("$N", strconv.Itoa(m.runs), "$ADDR", m.host.Addr, "$INTENTS", m.intentsJSON, "$PREPARED", m.prepared).Replace(text)
}

// awaitIdle waits until the agents use less than a tenth of a core.
func (m *costMesh) awaitIdle() {
	const window = 120 * time.Millisecond // the loops of an agent may put their work off for 100 ms
	waittest.Within(m.b, 5*time.Minute, "the agents are idle", func() error {
		before := agentsCPU(m.b, m.Rig)
		time.Sleep(window)
		if used := agentsCPU(m.b, m.Rig) - before; used > window/10 {
			return fmt.Errorf("they have used %v in %v", used, window)
		}
		return nil
	})
}

func (m *costMesh) command(argv ...string) *exec.Cmd {
	cmd := commandOn(m.ctx, m.host, argv...)
	cmd.Dir, cmd.Env = m.host.Dir, append(cmd.Env, "GANGLION_ENGINE=none")
	return cmd
}

func (m *costMesh) script(text string) *exec.Cmd { return m.command("sh", "-ec", m.expand(text)) }

func (m *costMesh) runCommand(op operation) (cost, error) {
	cmd := m.command(append([]string{m.host.Binary}, strings.Fields(m.expand(op.command))...)...)
	cmd.Stdin = strings.NewReader(op.stdin)
	if op.login {
		cmd.Env = append(cmd.Env, m.loginEnv()...)
	}
	return runProcess(cmd, op.exit)
}

func (m *costMesh) runFloor(op operation) (cost, error) { return runProcess(m.script(op.floor), 0) }

// runProcess returns the size of a program's output, and its CPU time with that of its children.
func runProcess(cmd *exec.Cmd, wantExit int) (cost, error) {
	var errs strings.Builder
	out := must(cmd.StdoutPipe())
	cmd.Stderr = &errs
	if err := cmd.Start(); err != nil {
		return cost{}, err
	}
	size, _ := io.Copy(io.Discard, out) // Wait reports a failure
	if cmd.Wait(); cmd.ProcessState.ExitCode() != wantExit {
		return cost{}, fmt.Errorf("%v, want exit status %d: %s", cmd.ProcessState, wantExit, &errs)
	}
	return cost{cpu: cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), answerBytes: size}, nil
}

// runRoute discards the answer without parsing it.
func (m *costMesh) runRoute(op operation) (cost, error) {
	method, rest, _ := strings.Cut(m.expand(op.route), " ")
	path, body, _ := strings.Cut(rest, " ")
	before := ownCPU()
	resp, err := m.socket.Do(must(http.NewRequestWithContext(m.ctx, method, "http://agent"+path, strings.NewReader(body))))
	if err != nil {
		return cost{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		text, _ := io.ReadAll(resp.Body)
		return cost{}, fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	size, err := io.Copy(io.Discard, resp.Body)
	return cost{cpu: ownCPU() - before, answerBytes: size}, err
}

// runCall takes all bytes that the process has read for the answer.
func (m *costMesh) runCall(op operation) (cost, error) {
	read, before := bytesRead(m.b, os.Getpid()), ownCPU()
	err := op.call(m)
	return cost{cpu: ownCPU() - before, answerBytes: bytesRead(m.b, os.Getpid()) - read}, err
}

func ownCPU() time.Duration {
	var used syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &used)
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

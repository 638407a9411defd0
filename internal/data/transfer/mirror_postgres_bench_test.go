//go:build linux

package transfer

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

var (
	postgresMB   = flag.Int("postgres-mb", 2048, "size of the database in BenchmarkMirrorPostgreSQL")
	postgresRate = flag.Int("postgres-rate", 200, "its transactions a second")
)

// postgres runs the programs of PostgreSQL as its user. Its servers have only a socket, in a directory of their own.
type postgres struct {
	bin, sockets string
	owner        Owner
}

func findPostgres(b *testing.B) postgres {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pg_amcheck")
	u, err := user.Lookup("postgres")
	if len(found) == 0 || err != nil {
		b.Skip("needs PostgreSQL: make deps installs it")
	}
	pg := postgres{bin: filepath.Dir(found[0]), sockets: b.TempDir()}
	pg.owner.UID, _ = strconv.Atoi(u.Uid)
	pg.owner.GID, _ = strconv.Atoi(u.Gid)
	must(b, os.Chmod(filepath.Dir(pg.sockets), 0o755), os.Chown(pg.sockets, pg.owner.UID, pg.owner.GID))
	return pg
}

func (pg postgres) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(pg.bin, name), args...)
	cmd.Dir, cmd.Env = "/", []string{"PGHOST=" + pg.sockets, "PGDATABASE=postgres"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(pg.owner.UID), Gid: uint32(pg.owner.GID)}}
	return cmd
}

func (pg postgres) run(b *testing.B, name string, args ...string) string {
	out, err := pg.command(name, args...).CombinedOutput()
	if err != nil {
		b.Fatalf("%s: %v\n%s", name, err, out)
	}
	return strings.TrimSpace(string(out))
}

// start runs a program until stop is called, or until the benchmark ends.
func (pg postgres) start(b *testing.B, name string, args ...string) (pid int, stop func()) {
	cmd := pg.command(name, args...)
	must(b, cmd.Start())
	stop = func() { _ = cmd.Process.Signal(unix.SIGQUIT); _ = cmd.Wait() }
	b.Cleanup(stop)
	return cmd.Process.Pid, stop
}

func (pg postgres) serve(b *testing.B, data string) (pid int, stop func()) {
	pid, stop = pg.start(b, "postgres", "-D", data, "-h", "", "-k", pg.sockets)
	waittest.Within(b, 10*time.Minute, "start PostgreSQL", func() error { return pg.command("pg_isready").Run() })
	return pid, stop
}

// stopProcesses stops a process and its children, and returns them when none is in a system call.
func stopProcesses(parent int) []int {
	stop := func(pids ...int) {
		for _, pid := range pids {
			_ = unix.Kill(pid, unix.SIGSTOP)
		}
		for _, pid := range pids {
			for st, err := program.ReadStat(pid); err == nil && st.State != 'T' && st.State != 'Z'; st, err = program.ReadStat(pid) {
				runtime.Gosched()
			}
		}
	}
	stop(parent)
	var pids []int
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", parent))
	for child := range strings.FieldsSeq(string(children)) {
		pid, _ := strconv.Atoi(child)
		pids = append(pids, pid)
	}
	stop(pids...)
	return append(pids, parent)
}

func processCPUTime() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &ts)
	return time.Duration(ts.Nano())
}

func medianMS(list []time.Duration) float64 {
	return slices.Sorted(slices.Values(list))[len(list)/2].Seconds() * 1000
}

// BenchmarkMirrorPostgreSQL mirrors PostgreSQL on ext4 under pgbench, without the watch of the disk and with it. Then it
// starts the mirror, and checks it with pg_amcheck and by pgbench's balances.
func BenchmarkMirrorPostgreSQL(b *testing.B) {
	_, home := ext4Image(b, fmt.Sprintf("%dM", *postgresMB*2+2048), 4096, "defaults")
	pg, p, guard := findPostgres(b), newPair(b, home, b.TempDir()), &testGuard{}
	p.sender.granularity, p.ask.Owner = stampGranularity, &pg.owner
	must(b, os.Chown(p.from, pg.owner.UID, pg.owner.GID))
	pg.run(b, "initdb", "--no-sync", "--data-checksums", p.from)
	server, stopServer := pg.serve(b, p.from)
	pg.run(b, "pgbench", "--initialize", "--init-steps=dtGp", "--scale", strconv.Itoa(max(*postgresMB/15, 1)))
	pg.run(b, "psql", "-c", "VACUUM", "-c", "CHECKPOINT")
	b.Log("size:", pg.run(b, "psql", "-Atc", "SELECT pg_size_pretty(pg_database_size('postgres'))"))

	var cpu time.Duration
	var read int64
	p.set(func(c *SnapshotOptions) {
		c.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
			begun, pids := time.Now(), stopProcesses(server)
			cpu, read = processCPUTime(), p.sender.bytesRead.Load()
			return workload.Pause{Began: begun, Pids: pids, Resume: func() error {
				cpu, read = processCPUTime()-cpu, p.sender.bytesRead.Load()-read
				for _, pid := range pids {
					_ = unix.Kill(pid, unix.SIGCONT)
				}
				return nil
			}}, nil
		}
	})
	_, err := p.try()
	must(b, err)
	pg.run(b, "pgbench", "--no-vacuum", "--client=4", "--transactions=3000") // until the server has to write out its buffers
	_, err = p.try()
	must(b, err)
	_, stopLoad := pg.start(b, "pgbench", "--no-vacuum", "--client=4", "--time=100000", "--rate", strconv.Itoa(*postgresRate))
	const transactions = "SELECT count(*) FROM pgbench_history"
	before := pg.run(b, "psql", "-Atc", transactions)
	waittest.Until(b, "pgbench writes", func() bool { return pg.run(b, "psql", "-Atc", transactions) != before })
	loadBegun := time.Now()

	measure := func(name string, rounds int) {
		var pauses, flushes, cpus []time.Duration
		for range rounds {
			begun := time.Now()
			st, err := p.try()
			must(b, err)
			p.idle()
			flush := p.sender.lastPauseFlush
			pauses, flushes, cpus = append(pauses, st.Pause-flush), append(flushes, flush), append(cpus, cpu)
			fmt.Printf("%s: round %v, pause %v with a flush of %v, CPU %v, read %d MB, doubt: %v\n", name, time.Since(begun), st.Pause, flush, cpu, read>>20, guard.doubt)
			guard.doubt = nil
		}
		b.ReportMetric(medianMS(pauses), "ms-pause-"+name)
		b.ReportMetric(medianMS(flushes), "ms-flush-"+name)
		b.ReportMetric(medianMS(cpus), "ms-cpu-"+name)
	}
	for b.Loop() {
		p.sender.cfg.DiskWatch = nil
		measure("whole", 3)
		p.sender.cfg.DiskWatch = guard
		measure("watched", 7)
	}
	stopLoad()
	b.Log("transactions: from", before, "to", pg.run(b, "psql", "-Atc", transactions), "in", time.Since(loadBegun))
	if stopServer(); !guard.MayWatch() {
		b.Error("the audit has turned the watch off")
	}

	must(b, os.Chmod(p.holder.Dir, 0o755), os.Chmod(p.to, 0o700), os.Remove(filepath.Join(p.to, "postmaster.pid")))
	pg.serve(b, p.to)
	pg.run(b, "pg_amcheck", "--install-missing", "--heapallindexed")
	const balanced = `SELECT (SELECT sum(abalance) FROM pgbench_accounts) = sum(delta) AND (SELECT sum(bbalance) FROM pgbench_branches) = sum(delta) FROM pgbench_history`
	if got := pg.run(b, "psql", "-Atc", balanced); got != "t" {
		b.Errorf("the balances of the mirror agree: %q", got)
	}
}

// BenchmarkDiskWatch measures the CPU time that the watch adds to a direct write of 4 KiB on a disk that is never idle.
func BenchmarkDiskWatch(b *testing.B) {
	const size, writes = 128 << 20, 4000
	_, home := ext4Image(b, "256M", 4096, "defaults")
	must(b, os.WriteFile(home+"/file", make([]byte, size), 0o600))
	f, err := os.OpenFile(home+"/file", os.O_WRONLY|unix.O_DIRECT, 0)
	must(b, err, f.Sync())
	defer f.Close()
	page, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	must(b, err)
	defer unix.Munmap(page)
	write := func() time.Duration {
		begun := processCPUTime()
		for i := range int64(writes) {
			if _, err := f.WriteAt(page, i*7919*4096%size); err != nil {
				b.Fatal(err)
			}
		}
		return (processCPUTime() - begun) / writes
	}
	for b.Loop() {
		var plain, watched []time.Duration
		for range 5 {
			plain = append(plain, write())
			w, err := openDiskWatch(b.Context(), home)
			must(b, err)
			watched = append(watched, write())
			_, err = w.writtenSpans()
			w.close()
			must(b, err)
		}
		b.ReportMetric(medianMS(plain)*1000, "µs-cpu/write")
		b.ReportMetric(medianMS(watched)*1000, "µs-cpu/watched-write")
	}
}

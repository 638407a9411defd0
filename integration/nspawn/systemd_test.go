//go:build linux

package nspawn

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var driverRun = flag.String("driver.run", "", "run only these tests of the systemd driver")

// TestSystemdDriverSuitePassesOnABootedHost runs the tests of internal/workload/systemd, which skip where systemd
// is not PID 1, on a host where it is.
func TestSystemdDriverSuitePassesOnABootedHost(t *testing.T) {
	h := Boot(t, Options{})
	runTests(t, h, "internal/workload/systemd", "TestConformance/StartStop", "-test.v", fmt.Sprint("-test.shuffle=", tiertest.Seeds(t, 1)[0]), "-test.run="+*driverRun)
}

// TestCPUThrottleSuitePassesOnABootedHost runs the throttle tests on a host whose kernel enforces quotas.
func TestCPUThrottleSuitePassesOnABootedHost(t *testing.T) {
	t.Parallel() // it waits most of the time
	h := Boot(t, Options{Quotas: true})
	runTests(t, h, "internal/workload/systemd", "TestThrottleOfAUnitSurvivesRestartsAndOperatorDropIns", "-test.v", "-test.run=^TestThrottle")
}

// TestSystemdUnitMonitoringTestsPassOnABootedHost runs the tests of the units sense with systemd 252 and 257, which restart
// a unit in different ways.
func TestSystemdUnitMonitoringTestsPassOnABootedHost(t *testing.T) {
	for name, release := range map[string]Debian{"Debian12": Debian12, "Debian13": Debian13} {
		t.Run(name, func(t *testing.T) {
			h := Boot(t, Options{Debian: release})
			h.CopyIn(t, "../../examples/reflexes/stuck-unit.hcl", "/opt/stuck-unit.hcl", 0o644) // beside the tests, which look for it there
			runTests(t, h, "reflexes/senses", "TestUnits", "-test.v", "-test.run=^TestUnits")
		})
	}
}

// TestBuildProgramsAndImagesForNspawnHosts builds the programs and the images of the hosts that the other tests boot.
func TestBuildProgramsAndImagesForNspawnHosts(t *testing.T) {
	tiertest.Program(t, "cmd/ganglion")
	testBinary(t, "internal/workload/systemd")
	testBinary(t, "reflexes/senses")
	_, packages := chosenRecipes()
	Prepare(t, Options{Packages: packages})
	Prepare(t, Options{Debian: Debian13})
	Prepare(t, withRsyslog)
}

// testBinary compiles the tests of a package.
func testBinary(t testing.TB, pkg string) string {
	t.Helper()
	return tiertest.Built(t, path.Base(pkg)+".test", func(bin string) error {
		return tiertest.Run(tiertest.Root(t), "go", "test", "-c", "-tags=heavy", "-trimpath", "-vet=off", "-ldflags=-s -w", "-o", bin, "./"+pkg)
	})
}

// runTests runs the tests of a package on h. The test named by
// ran must be among those that passed.
func runTests(t testing.TB, h *Host, pkg, ran string, args ...string) string {
	t.Helper()
	h.CopyIn(t, testBinary(t, pkg), "/opt/test", 0o755)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	out, err := h.Command(ctx, append([]string{"/opt/test", "-test.timeout=9m"}, args...)...).CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Errorf("tests of %s on %s: %v\n%s", pkg, h.Name, err, failures(string(out)))
	}
	if ran != "" && *driverRun == "" && !strings.Contains(string(out), "--- PASS: "+ran) {
		t.Errorf("%s did not run", ran)
	}
	return string(out)
}

// failures returns the lines of verbose test output that name a failed test or come from a
// t.Error, so that the end of a long log has the cause.
func failures(out string) string {
	return strings.Join(regexp.MustCompile(`(?m)^ *(--- FAIL|\w+\.go:\d+: |panic: ).*$`).FindAllString(out, 60), "\n")
}

// BenchmarkSystemdDriver runs the benchmarks of internal/workload/systemd on a host.
func BenchmarkSystemdDriver(b *testing.B) {
	h := Boot(b, Options{})
	for _, name := range []string{"stamp", "floor"} { // beside the tests, which look for them there
		h.CopyIn(b, compileC(b, name), "/opt/"+name, 0o755)
	}
	repeat(b, h, "internal/workload/systemd", ".")
}

// BenchmarkUnitsSense runs the benchmarks of the units sense on a host.
func BenchmarkUnitsSense(b *testing.B) {
	repeat(b, Boot(b, Options{}), "reflexes/senses", "^BenchmarkUnits")
}

// compileC builds a program of internal/workload/process/testdata that runs on any host.
func compileC(b *testing.B, name string) (path string) {
	b.Helper()
	path = filepath.Join(b.TempDir(), name)
	if out, err := exec.Command("cc", "-O2", "-static", "-o", path, "../../internal/workload/process/testdata/"+name+".c").CombinedOutput(); err != nil {
		b.Skipf("needs a C compiler: %v\n%s", err, out)
	}
	return path
}

// repeat runs benchmarks of a package on a host, and reports each metric again under the name
// of its benchmark.
func repeat(b *testing.B, h *Host, pkg, which string) {
	b.Helper()
	out := runTests(b, h, pkg, "", "-test.run=^$", "-test.bench="+which, "-test.benchtime=1x")
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) < 4 || !strings.HasPrefix(f[0], "Benchmark") {
			continue
		}
		name := strings.TrimPrefix(f[0], "Benchmark")
		for i := 2; i+1 < len(f); i += 2 {
			if v, err := strconv.ParseFloat(f[i], 64); err == nil {
				b.ReportMetric(v, name+"-"+f[i+1])
			}
		}
	}
	b.ReportMetric(0, "ns/op")
}

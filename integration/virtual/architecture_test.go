package virtual

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/elf"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// packagedApp pushes a package of one file to a host, and returns an app that runs it.
func packagedApp(m *Mesh, name string, count int, content []byte) intent.App {
	m.t.Helper()
	app := App(name, count)
	app.Run.Artifact, app.Run.Command = fmt.Sprintf("sha256:%x", sha256.Sum256(content)), []string{"./" + name}
	m.must("push", m.Up()[0].PutArtifact(m.t.Context(), app.Run.Artifact, name, bytes.NewReader(content), int64(len(content))))
	m.Post("/v1/artifacts/"+app.Run.Artifact+"/spread", struct{}{}, nil)
	return app
}

// programFor returns the beginning of an executable.
func programFor(machine elf.Machine) []byte {
	head := append([]byte(elf.ELFMAG), make([]byte, 60)...)
	head[18] = byte(machine)
	return head
}

func hostsThatEverRan(m *Mesh, app string) (hosts []string) {
	for _, span := range m.History().Spans {
		if span.Copy.App == app {
			hosts = append(hosts, span.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func TestPackageIsPlacedOnlyOnItsArchitecture(t *testing.T) {
	cfg := Config{Hosts: 4, Program: func([]string) []string { return []string{"sleep"} }}
	Run(t, cfg, func(t *testing.T, m *Mesh) {
		for _, h := range m.Hosts {
			h.arch = "amd64"
		}
		m.Hosts[3].arch, m.Hosts[3].voter = "arm64", "never"
		m.Form()
		pinned := packagedApp(m, "pinned", 1, programFor(elf.EM_X86_64))
		pinned.Place.Host = "h4"
		m.Apply(packagedApp(m, "intel", 4, programFor(elf.EM_X86_64)), packagedApp(m, "arm", 2, programFor(elf.EM_AARCH64)),
			packagedApp(m, "script", 4, []byte("#!/bin/sh\n")), pinned)
		m.AwaitReady(10*time.Second, "intel", 4)
		m.AwaitReady(10*time.Second, "arm", 2)
		m.AwaitReady(10*time.Second, "script", 4)
		m.Await(10*time.Second, "the reason", func(ctx context.Context) error {
			st, err := m.Status(ctx, "pinned")
			if err == nil && !strings.Contains(fmt.Sprint(st.Copies), "of the architecture arm64, and the program of the package is built for amd64") {
				err = fmt.Errorf("it is %+v", st)
			}
			return err
		})

		// The next leader has read no package yet.
		m.Leader().Crash()
		Sleep(time.Minute)
		m.AwaitReady(10*time.Second, "intel", 4)

		for app, want := range map[string][]string{"intel": {"h1", "h2", "h3"}, "arm": {"h4"}, "script": {"h1", "h2", "h3", "h4"}, "pinned": nil} {
			if got := hostsThatEverRan(m, app); !slices.Equal(got, want) {
				t.Errorf("%s has run on %v, want %v", app, got, want)
			}
		}
	})
}

// The next leader gets no report from the only amd64 host, and has read no package.
func TestProgramDoesNotFailOverToAnotherArchitecture(t *testing.T) {
	cfg := Config{Hosts: 3, Program: func([]string) []string { return []string{"sleep"} }}
	Run(t, cfg, func(t *testing.T, m *Mesh) {
		m.Hosts[0].arch, m.Hosts[1].arch, m.Hosts[2].arch = "amd64", "arm64", "arm64"
		m.Form()
		script := packagedApp(m, "script", 3, []byte("#!/bin/sh\n"))
		m.Apply(packagedApp(m, "intel", 1, programFor(elf.EM_X86_64)), script)
		m.AwaitReady(10*time.Second, "intel", 1)
		m.AwaitReady(10*time.Second, "script", 3)
		Sleep(time.Minute)

		m.Hosts[0].Crash()
		Sleep(15 * time.Second)
		m.AwaitReady(10*time.Second, "script", 3)
		Sleep(2 * time.Minute)
		if got := hostsThatEverRan(m, "intel"); !slices.Equal(got, []string{"h1"}) {
			t.Errorf("the program for amd64 has run on %v", got)
		}
	})
}

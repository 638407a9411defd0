// Package engine reads what a Compose project has left in Docker or podman: its containers, images
// and volumes. It runs the engine's own command, so contexts, remote and rootless engines work. It
// changes nothing there.
package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// Names are the commands of the engines, in the order in which they are asked.
func Names() []string { return []string{"docker", "podman"} }

// answerTime bounds each question to an engine.
const answerTime = 20 * time.Second

// Engine is an engine with the containers and volumes that it had when it was opened.
type Engine struct {
	Name string // one of Names
	Path string // of its command

	podman   bool // also under the name docker
	local    bool // it runs on this machine
	rootless bool // its files have other owners outside of its user namespace
	remapped bool // docker's userns-remap

	containers []container
	volumes    []string
}

// container has the fields of container inspect that both engines share.
type container struct {
	ID, Name, Image string
	State           struct {
		Running, Paused bool
		StartedAt       string
	}
	Config struct {
		Image  string
		Labels map[string]string
	}
	Mounts     []mount
	HostConfig struct {
		Mounts []struct {
			Target        string
			VolumeOptions struct{ Subpath string }
		}
	}
}

type mount struct {
	Type, Name, Source, Destination string
	RW                              bool
}

// Open asks the engine whose command is at path.
func Open(ctx context.Context, name, path string) (*Engine, error) {
	e := &Engine{Name: name, Path: path}
	var info struct {
		Name                          string
		ServerErrors, SecurityOptions []string
		Host                          *struct { // of podman
			ServiceIsRemote bool
			Security        struct{ Rootless bool }
		}
	}
	if err := e.decode(ctx, &info, "info", "--format", "{{json .}}"); err != nil {
		return nil, err
	}
	if len(info.ServerErrors) > 0 { // docker exits with 0 then
		return nil, fmt.Errorf("%s info: %s", name, lastLine(info.ServerErrors[0]))
	}
	if e.podman = info.Host != nil; e.podman {
		e.local, e.rootless = !info.Host.ServiceIsRemote, info.Host.Security.Rootless
	} else {
		host, _ := os.Hostname() // without it, the engine counts as remote
		e.local = host != "" && info.Name == host
		e.rootless, e.remapped = slices.Contains(info.SecurityOptions, "name=rootless"), slices.Contains(info.SecurityOptions, "name=userns")
	}
	names, err := e.ask(ctx, "volume", "ls", "--quiet")
	if e.volumes = strings.Fields(string(names)); err == nil {
		e.containers, err = e.list(ctx)
	}
	return e, err
}

// list returns all containers, in the order of their numbers in a service. It tries again, because
// one may be removed between its two questions.
func (e *Engine) list(ctx context.Context) (all []container, err error) {
	for range 3 {
		var ids []byte
		if ids, err = e.ask(ctx, "ps", "--all", "--quiet"); err != nil || len(bytes.TrimSpace(ids)) == 0 {
			return nil, err
		}
		if err = e.decode(ctx, &all, append([]string{"container", "inspect"}, strings.Fields(string(ids))...)...); err == nil {
			slices.SortStableFunc(all, func(a, b container) int { return a.number() - b.number() })
			return all, nil
		}
	}
	return nil, err
}

func (e *Engine) decode(ctx context.Context, into any, args ...string) error {
	out, err := e.ask(ctx, args...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, into); err != nil {
		return fmt.Errorf("%s %s: read its answer: %w", e.Name, args[0], err)
	}
	return nil
}

func (e *Engine) ask(ctx context.Context, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, answerTime, fmt.Errorf("no answer in %v", answerTime))
	defer cancel()
	var out bytes.Buffer
	err := e.run(ctx, &out, args...)
	return out.Bytes(), err
}

// run runs the engine's command. The error has its last line.
func (e *Engine) run(ctx context.Context, out io.Writer, args ...string) error {
	var errs strings.Builder
	cmd := exec.CommandContext(ctx, e.Path, args...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, &errs, 5*time.Second
	err := cmd.Run()
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case lastLine(errs.String()) != "":
		err = errors.New(lastLine(errs.String()))
	}
	return fmt.Errorf("%s %s: %w", e.Name, args[0], err)
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return textfile.Escaped(fmt.Sprintf("%.300s", text[strings.LastIndexByte(text, '\n')+1:]))
}

// Image is an image in the engine's store.
type Image struct {
	ID, Architecture string
	RepoDigests      []string
}

// Pulled reports whether the image has come from a registry.
func (im Image) Pulled() bool {
	return slices.ContainsFunc(im.RepoDigests, func(d string) bool { return !strings.HasPrefix(d, "localhost/") })
}

// ImageOf returns the image that a service has run under a name, or else the one that the engine
// would run now. built says that Compose has chosen the name, which differs between its releases.
func (e *Engine) ImageOf(ctx context.Context, p Project, service, name string, built bool) (im Image, found bool, err error) {
	var list []Image
	for _, c := range e.containersOf(p, service) {
		if built || sameName(c.Config.Image, name) {
			if err := e.decode(ctx, &list, "image", "inspect", "--", c.Image); err != nil || len(list) == 0 {
				return im, false, err
			}
			return list[0], true, nil
		}
	}
	if e.decode(ctx, &list, "image", "inspect", "--", name) != nil || len(list) == 0 { // it has no such image
		return im, false, ctx.Err()
	}
	return list[0], true, nil
}

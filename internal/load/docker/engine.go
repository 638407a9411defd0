// Package docker reads the containers, images and volumes that a Compose project has left in a container engine: Docker or
// podman. It runs the engine's own command, so contexts, remote and rootless engines work. It changes nothing in the
// engine.
package docker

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

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// ContainerEngineCommands returns the commands of the supported container engines, in the order in which they are queried.
func ContainerEngineCommands() []string { return []string{"docker", "podman"} }

// queryTimeout limits each query to a container engine.
const queryTimeout = 20 * time.Second

// Engine is a container engine (Docker or podman), with the containers and volumes that it had when it was opened.
type Engine struct {
	Name string // "docker" or "podman"
	Path string // the path of its executable

	podman   bool // the engine is podman, even if installed under the name docker
	local    bool // the engine runs on this machine
	rootless bool // the engine runs in a user namespace, so its files have other owners on the host
	remapped bool // the engine uses Docker's userns-remap

	containers []container
	volumes    []string
}

// container holds the fields of "container inspect" that Docker and podman share.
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
		RestartPolicy struct{ Name string }
		Mounts        []struct {
			Target        string
			VolumeOptions struct{ Subpath string }
		}
	}
}

type mount struct {
	Type, Name, Source, Destination string
	RW                              bool
}

// Open queries the container engine whose executable is at path for its setup, volumes and containers.
func Open(ctx context.Context, name, path string) (*Engine, error) {
	e := &Engine{Name: name, Path: path}
	var info struct {
		Name                          string
		ServerErrors, SecurityOptions []string
		Host                          *struct { // only podman reports this field
			ServiceIsRemote bool
			Security        struct{ Rootless bool }
		}
	}

	if err := e.queryJSON(ctx, &info, "info", "--format", "{{json .}}"); err != nil {
		return nil, err
	}
	if len(info.ServerErrors) > 0 { // docker info exits with 0 even if it reports server errors
		return nil, fmt.Errorf("%s info: %s", name, lastLine(info.ServerErrors[0]))
	}

	if e.podman = info.Host != nil; e.podman {
		e.local, e.rootless = !info.Host.ServiceIsRemote, info.Host.Security.Rootless
	} else {
		host, _ := os.Hostname() // if the hostname is unknown, the engine counts as remote
		e.local = host != "" && info.Name == host
		e.rootless, e.remapped = slices.Contains(info.SecurityOptions, "name=rootless"), slices.Contains(info.SecurityOptions, "name=userns")
	}

	names, err := e.query(ctx, "volume", "ls", "--quiet")
	if e.volumes = strings.Fields(string(names)); err == nil {
		e.containers, err = e.listContainers(ctx)
	}
	return e, err
}

// IsRemote reports whether the engine runs on another machine.
func (e *Engine) IsRemote() bool { return !e.local }

// listContainers returns all containers, sorted by their number within a service. It retries, because a container may be
// removed between listing and inspecting.
func (e *Engine) listContainers(ctx context.Context) (all []container, err error) {
	for range 3 {
		var ids []byte
		if ids, err = e.query(ctx, "ps", "--all", "--quiet"); err != nil || len(bytes.TrimSpace(ids)) == 0 {
			return nil, err
		}
		if err = e.queryJSON(ctx, &all, append([]string{"container", "inspect"}, strings.Fields(string(ids))...)...); err == nil {
			slices.SortStableFunc(all, func(a, b container) int { return a.number() - b.number() })
			return all, nil
		}
	}
	return nil, err
}

func (e *Engine) queryJSON(ctx context.Context, into any, args ...string) error {
	out, err := e.query(ctx, args...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, into); err != nil {
		return fmt.Errorf("%s %s: read its answer: %w", e.Name, args[0], err)
	}
	return nil
}

func (e *Engine) query(ctx context.Context, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, queryTimeout, fmt.Errorf("no answer in %v", queryTimeout))
	defer cancel()
	var out bytes.Buffer
	err := e.run(ctx, &out, args...)
	return out.Bytes(), err
}

// run runs the engine's executable with args. An error includes the last line of its stderr.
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

// ImageOf returns the image that a Compose service used under this engine. It prefers the image of the service's existing
// container, and otherwise looks up the image name. The container must have been created from that name, unless builtLocally
// is true: Compose releases name built images differently.
func (e *Engine) ImageOf(ctx context.Context, p Project, service, name string, builtLocally bool) (im Image, found bool, err error) {
	var list []Image
	for _, c := range e.containersOf(p, service) {
		if !builtLocally && !isSameImageName(c.Config.Image, name) {
			continue
		}
		// The containerd store drops the image of a container when its tag is built again.
		if e.queryJSON(ctx, &list, "image", "inspect", "--", c.Image) != nil || len(list) == 0 {
			return im, false, ctx.Err()
		}
		return list[0], true, nil
	}
	if e.queryJSON(ctx, &list, "image", "inspect", "--", name) != nil || len(list) == 0 { // the engine has no image of that name
		return im, false, ctx.Err()
	}
	return list[0], true, nil
}

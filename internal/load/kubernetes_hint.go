package load

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// maxSuggestionLines is the most lines of suggested HCL in an error message.
const maxSuggestionLines = 60

// foreignYAMLError returns the error for a YAML file that is not a Compose file. For a Kubernetes manifest it suggests
// equivalent HCL.
func foreignYAMLError(name string, src []byte) error {
	line := fmt.Sprintf("read intents %s: it is YAML but no Compose file, and intents are written in HCL or Go", name)
	apps := appsFromKubernetes(src)
	if len(apps) == 0 {
		return api.Invalidf("%s: see ganglion apply --help", line)
	}
	text, err := hcl.Print(intent.Intents{Apps: apps})
	if err != nil || bytes.Count(text, []byte("\n")) > maxSuggestionLines {
		return api.Invalidf("%s. Write an app for each workload: app \"NAME\" { run { image = \"IMAGE\" } }", line)
	}
	return api.Invalidf("%s. Begin with this, which has the first container of each workload and no volumes:\n\n%s", line, text)
}

// readLimited reads a file up to one byte over the size limit of declarations, so that the caller can detect excess.
func readLimited(name string) ([]byte, error) { return readUpTo(name, intent.MaxSpec+1) }

func readUpTo(name string, limit int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit))
}

// appsFromKubernetes drafts apps from the Kubernetes manifests in src. Other YAML yields no apps.
func appsFromKubernetes(src []byte) (apps []intent.App) {
	dec := yaml.NewDecoder(bytes.NewReader(src))
	for {
		var doc manifest
		err := dec.Decode(&doc)
		var partly *yaml.TypeError
		if errors.Is(err, io.EOF) || err != nil && !errors.As(err, &partly) {
			break
		}
		if c := doc.Spec.containers(); len(c) > 0 && doc.Kind != "" {
			apps = append(apps, doc.toApp(c[0]))
		}
	}
	return slices.DeleteFunc(apps, func(a intent.App) bool { return a.Validate() != nil })
}

// manifest is the part of a Kubernetes manifest that is read.
type manifest struct {
	Kind     string `yaml:"kind"`
	Metadata struct {
		Name string `yaml:"name"`
	} `yaml:"metadata"`
	Spec podSpec `yaml:"spec"`
}

type podSpec struct {
	Replicas   int            `yaml:"replicas"`
	Schedule   string         `yaml:"schedule"`
	Containers []podContainer `yaml:"containers"`
	Template   *struct {
		Spec podSpec `yaml:"spec"`
	} `yaml:"template"`
	JobTemplate *struct {
		Spec podSpec `yaml:"spec"`
	} `yaml:"jobTemplate"`
}

type podContainer struct {
	Image   string          `yaml:"image"`
	Command []string        `yaml:"command"`
	Args    []string        `yaml:"args"`
	Env     []envVar        `yaml:"env"`
	Ports   []containerPort `yaml:"ports"`
}

func (s podSpec) containers() []podContainer {
	switch {
	case s.Template != nil:
		return s.Template.Spec.containers()
	case s.JobTemplate != nil:
		return s.JobTemplate.Spec.containers()
	}
	return s.Containers
}

func (m manifest) toApp(c podContainer) intent.App {
	a := appFromContainer(m.Metadata.Name, c)
	switch {
	case m.Kind == "CronJob":
		a.Schedule = m.Spec.Schedule
	case m.Kind == "Job":
		a.Once = true
	case m.Kind == "DaemonSet":
		a.PerHost = true
	case m.Spec.Replicas > 1:
		a.Count = &m.Spec.Replicas
	}
	return a
}

var invalidNameChars = lazyregexp.New(`[^a-z0-9]+`)

// toValidName converts a name from another tool to a valid app name.
func toValidName(s string) string {
	return strings.Trim(invalidNameChars().ReplaceAllString(strings.ToLower(s), "-"), "-")
}

// appFromContainer drafts an app from a Kubernetes container. Ports are not mapped, so the container's ports become static
// ports.
func appFromContainer(name string, c podContainer) intent.App {
	a := intent.App{Name: toValidName(name), Run: intent.Run{Image: c.Image, Command: c.Command, Args: c.Args, Env: map[string]string{}}}
	for _, v := range c.Env {
		a.Run.Env[v.Name] = v.Value
	}
	for i, port := range c.Ports {
		p := cmp.Or(port.Container, port.Host)
		if p == 0 {
			continue
		}
		if a.Ports == nil {
			a.Ports = map[string]intent.Port{}
		}
		label := "http"
		if i > 0 {
			label = fmt.Sprintf("port-%d", p)
		}
		a.Ports[label] = intent.Port{Static: p}
	}
	return a
}

// envVar is an entry in the env list of a Kubernetes container.
type envVar struct{ Name, Value string }

// containerPort is an entry in the ports list of a Kubernetes container.
type containerPort struct {
	Host      int `yaml:"hostPort"`
	Container int `yaml:"containerPort"`
}

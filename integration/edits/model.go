package edits

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Values are the release of a service's image, and its variables.
type Values struct{ Release, Setting, Password string }

// Service is the model of a running service.
type Service struct {
	Values
	Mounts Mounts
}

// Observed is a service that really runs.
type Observed struct {
	Values
	Dirs map[string]string // the local directory that it sees at each target
}

// Model is the state of a project under Compose. The zero value has no services.
type Model struct {
	// KeepsPassword selects ganglion's deliberate difference: an unset variable keeps its value. Compose empties it.
	KeepsPassword bool
	Services      map[string]Service

	password string
	marks    map[string]string // the content of a file in each volume
	written  int               // counts the marks, so that each is unique
}

// Up deploys a checkout with a release of the image. Without prune, services that it lacks run on unchanged.
func (m *Model) Up(files Checkout, release string, prune bool) {
	if files.Password != nil {
		m.password = *files.Password
	} else if !m.KeepsPassword {
		m.password = ""
	}

	services := map[string]Service{}
	if !prune {
		maps.Copy(services, m.Services)
	}
	for name, mounts := range files.Services {
		services[name] = Service{Values{release, strconv.Itoa(files.Setting), m.password}, mounts}
	}
	for _, name := range files.Crashing {
		delete(services, name)
	}
	m.Services = services
}

// RollBack returns to the services and values of an earlier copy of the model. The volumes keep their files.
func (m *Model) RollBack(earlier Model) {
	m.Services, m.password = maps.Clone(earlier.Services), earlier.password
}

// ForgetUnmounted gives up the files of the volumes that no service mounts, and returns their names.
func (m *Model) ForgetUnmounted() []string {
	unmounted := maps.Clone(m.marks)
	for _, service := range m.Services {
		for _, volume := range service.Mounts {
			delete(unmounted, volume)
		}
	}
	for volume := range unmounted {
		delete(m.marks, volume)
	}
	return slices.Sorted(maps.Keys(unmounted))
}

// Check returns the first difference between the running services and the model. Each service also writes to its
// volumes, and the next one that mounts them must see that write.
func (m *Model) Check(running map[string]Observed) error {
	names := slices.Sorted(maps.Keys(m.Services))
	if got := slices.Sorted(maps.Keys(running)); !slices.Equal(got, names) {
		return fmt.Errorf("the services %v run, want %v", got, names)
	}

	for _, name := range names {
		got, want := running[name], m.Services[name]
		if got.Values != want.Values {
			return fmt.Errorf("%s has %+v, want %+v", name, got.Values, want.Values)
		}
		for _, target := range Targets {
			if err := m.checkVolume(want.Mounts[target], got.Dirs[target]); err != nil {
				return fmt.Errorf("%s at %s: %w", name, target, err)
			}
		}
	}
	return nil
}

func (m *Model) checkVolume(volume, dir string) error {
	if (dir == "") != (volume == "") {
		return fmt.Errorf("the directory is %q, want the volume %q", dir, volume)
	}
	if dir == "" {
		return nil
	}

	file := filepath.Join(dir, "mark")
	content, _ := os.ReadFile(file) // a new volume has no such file
	found, mark := string(content), m.marks[volume]
	if mark != "" && found != mark || found != "" && !strings.HasPrefix(found, volume) {
		return fmt.Errorf("the volume %s has %q, want %q", volume, found, mark)
	}

	if m.marks == nil {
		m.marks = map[string]string{}
	}
	m.written++
	m.marks[volume] = volume + strconv.Itoa(m.written)
	return os.WriteFile(file, []byte(m.marks[volume]), 0o600)
}

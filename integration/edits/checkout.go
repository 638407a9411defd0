// Package edits draws random edits of a Compose project, and models which image, values and files each service then has.
//
// TestRandomProjectEditsMatchAModelOfCompose compares a mesh with the model, and TestModelOfProjectEditsMatchesRealDockerCompose compares real docker compose with it.
package edits

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Targets are the paths at which services mount volumes.
var Targets = []string{"/a", "/b"}

var (
	serviceNames = []string{"api", "db", "tool", "web"}
	volumeNames  = []string{"data", "uploads"}
)

// Crash is the argument with which the program of the image must exit at once.
const Crash = "crash"

// Mounts maps each target of a service to its named volume.
type Mounts map[string]string

// Checkout is the content of the directory of the project shop.
type Checkout struct {
	Services map[string]Mounts
	Setting  int      // a variable in the Compose file
	Password *string  // a variable in .env; nil: there is no such file
	Crashing []string // the services whose command is Crash
}

// First returns the checkout with which each history begins.
func First() Checkout {
	return Checkout{Services: map[string]Mounts{"web": {"/a": "uploads"}, "tool": {}}, Password: new("first")}
}

// Clone returns a copy whose services can be changed.
func (c Checkout) Clone() Checkout {
	c.Services = maps.Clone(c.Services)
	for name, mounts := range c.Services {
		c.Services[name] = maps.Clone(mounts)
	}
	return c
}

// Names returns the sorted names of the services.
func (c Checkout) Names() []string { return slices.Sorted(maps.Keys(c.Services)) }

// String describes the checkout in one line.
func (c Checkout) String() string {
	env := "no .env"
	if c.Password != nil {
		env = "PASSWORD=" + *c.Password
	}
	return fmt.Sprintf("%v, SETTING=%d, %s, crashing: %v", c.Services, c.Setting, env, c.Crashing)
}

// Write writes the checkout to a new directory. All services run the given image.
func (c Checkout) Write(t *testing.T, image string) (dir string) {
	t.Helper()
	text := "name: shop\nvolumes: {data: {}, uploads: {}}\nservices:\n"
	for _, name := range c.Names() {
		var mounts []string
		for _, target := range slices.Sorted(maps.Keys(c.Services[name])) {
			mounts = append(mounts, c.Services[name][target]+":"+target)
		}
		command := "serve"
		if slices.Contains(c.Crashing, name) {
			command = Crash
		}
		text += fmt.Sprintf(`  %s: {image: %q, command: [%s], environment: {NAME: %[1]s, SETTING: "%[4]d", PASSWORD: "${PASSWORD}"}, volumes: [%s]}`+"\n",
			name, image, command, c.Setting, strings.Join(mounts, ", "))
	}

	files := map[string]string{"compose.yaml": text}
	if c.Password != nil {
		files[".env"] = "PASSWORD=" + *c.Password + "\n"
	}
	dir = t.TempDir()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func pick[T any](rng *rand.Rand, list []T) T { return list[rng.IntN(len(list))] }

// edited returns the checkout after one random change, which may leave it as it is.
func (c Checkout) edited(rng *rand.Rand) Checkout {
	c = c.Clone()
	present, other := pick(rng, c.Names()), pick(rng, serviceNames)
	target := pick(rng, Targets)

	switch n := rng.IntN(11); {
	case n < 3:
		c.mount(other, target, pick(rng, volumeNames))
	case n < 4:
		delete(c.Services[present], target)
	case n < 5 && len(c.Services) > 1:
		delete(c.Services, present)
	case n < 6 && c.Services[other] == nil:
		c.rename(present, other)
	case n < 8 && c.Services[present][target] != "": // the volume passes to another service or path
		volume := c.Services[present][target]
		delete(c.Services[present], target)
		c.mount(other, pick(rng, Targets), volume)
	case n < 9:
		c.Password = nil
	default:
		c.Password = new(pick(rng, []string{"", "first", "second"}))
	}
	return c
}

// mount adds a mount, and the service if it is new. A service mounts each volume once.
func (c Checkout) mount(service, target, volume string) {
	if c.Services[service] == nil {
		c.Services[service] = Mounts{}
	}
	maps.DeleteFunc(c.Services[service], func(_, mounted string) bool { return mounted == volume })
	c.Services[service][target] = volume
}

func (c Checkout) rename(from, to string) {
	c.Services[to] = c.Services[from]
	delete(c.Services, from)
}

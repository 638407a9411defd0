//go:build linux

package install

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var guideTrial = flag.Bool("guide", false, "type docs/guide.md on fresh hosts")

const backupPassword = `a 'pass' $word\n`

func needGuide(t *testing.T) {
	if !*guideTrial {
		t.Skip("takes minutes: make guide runs it")
	}
}

// TestCommandsOfTheGuideWorkFromALaptop types the guide on a laptop. It enters a host only to prepare the bare machine, and to judge.
func TestCommandsOfTheGuideWorkFromALaptop(t *testing.T) {
	needGuide(t)
	w := openWorld(openOffice(t))
	for _, name := range []string{"box1", "box2", "box3"} {
		w.point(w.rent(name))
	}
	w.deploy()

	w.shows(w.typeSection("guide", "A restore drill"), "hello")
	w.serves(w.hosts...)
	w.works("ganglion apply compose.yaml --ssh admin@box2", "nothing to change")
	w.works("ganglion backup init offsite", "is ready")
	w.works("echo through | ganglion exec --ssh root@box3 -i shop/web -- cat", "through")
	w.typeSection("guide", "A notification")
	w.notified("test")
	w.shows(w.typeSection("guide", "Events"), "app.shop-web.0.ready")
	w.rebootAndUpgrade()
	alive := w.replaceDeadHost()

	w.works("ganglion logout main")
	w.shows(w.typeSection("guide", "A lost laptop", "box2", boxName(alive[0])), "operator")
	w.works("ganglion add root@" + boxName(alive[1]) + " root@" + boxName(alive[2]))

	w.destroy(alive[:2]...)
	w.works("ganglion recover --lost "+boxName(alive[0])+","+boxName(alive[1]), "is recovered")
	w.works("ganglion token create")

	w.destroy(alive[2])
	last := w.rent("box5")
	w.point(last)
	w.answers["Password of the repository"] = backupPassword + "\r"
	for name, value := range w.s3.Env {
		w.laptop.must("sh", "-c", `echo "export $0" >>/root/.profile`, name+"="+value)
	}
	w.typeSection("laptop", "When all hosts are gone")
	w.serves(last)
}

func boxName(h *host) string { return h.Name[strings.Index(h.Name, "box"):] }

// pageSection returns the text and the commands below a heading.
func pageSection(t *testing.T, page, heading string) (text string, commands []string) {
	b, err := os.ReadFile(repo + "/docs/" + page + ".md")
	_, text, _ = strings.Cut(string(b), "\n## "+heading+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	fenced := false
	for line := range strings.Lines(text) {
		switch {
		case strings.HasPrefix(line, "```"):
			fenced = !fenced
		case fenced && strings.HasPrefix(line, "$ "), !fenced && strings.HasPrefix(line, "    "):
			commands = append(commands, strings.TrimSpace(strings.TrimPrefix(line, "$ ")))
		}
	}
	if len(commands) == 0 {
		t.Fatalf("%s has no command under %q: %v", page, heading, err)
	}
	return text, commands
}

// typeSection returns the output of the last command. names has pairs of a host in the page and the real one.
func (w *world) typeSection(page, heading string, names ...string) (shown string) {
	_, commands := pageSection(w.T, page, heading)
	for _, line := range commands {
		shown = w.works(strings.NewReplacer(names...).Replace(line))
	}
	return shown
}

func (w *world) deploy() {
	var commands []string
	files := 0
	for _, heading := range []string{"Three hosts", "The settings of the mesh", "A project"} {
		text, more := pageSection(w.T, "guide", heading)
		commands = append(commands, more...)
		for _, file := range regexp.MustCompile("(?s)```(?:hcl|yaml)\n# (\\S+)\n(.*?)```").FindAllStringSubmatch(text, -1) {
			w.laptop.write("/root/"+file[1], strings.Replace(file[2], "your-key-id", w.s3.Env["AWS_ACCESS_KEY_ID"], 1), 0o644)
			files++
		}
	}
	if len(commands) != 5 || files != 2 {
		w.Fatalf("the guide needs %d commands and %d files", len(commands), files)
	}
	w.answers["Value of restic-password"] = strings.Repeat(backupPassword+"\r", 2)
	w.answers["Value of s3-key"] = strings.Repeat(w.s3.Env["AWS_SECRET_ACCESS_KEY"]+"\r", 2)
	for _, line := range commands[:4] {
		w.works(line)
	}
	rig.AllowPlainLink(func(args ...string) string { return w.works("ganglion " + strings.Join(args, " ")) })
	w.works(commands[4])
}

// serves waits until each host gives the page of the drill to curl, with the CA's certificate.
func (w *world) serves(hosts ...*host) {
	for _, h := range hosts {
		w.laptop.await(func() error {
			page, err := w.laptop.try("curl", "-sS", "--max-time", "10", "--resolve", "shop.example.com:443:"+h.addr, "https://shop.example.com/hello.txt")
			if page != "hello" {
				return fmt.Errorf("%s answers %q: %v", h.Name, page, err)
			}
			return nil
		})
	}
}

func (w *world) notified(text string) {
	got := ""
	waittest.Within(w.T, 5*time.Minute, "a message", func() error {
		if got += strings.Join(w.hook.Take(), "\n"); !strings.Contains(strings.ToLower(got), text) {
			return fmt.Errorf("%q lacks %q", got, text)
		}
		return nil
	})
	w.Log("the webhook got: ", got)
}

func (w *world) rebootAndUpgrade() {
	_, commands := pageSection(w.T, "guide", "Reboot and upgrade")
	ended := make(chan error, 1)
	go func() {
		_, err := w.terminal(commands[0])
		ended <- err
	}()
	booted := map[*host]bool{}
	waittest.Within(w.T, 16*time.Minute, "the reboots", func() error {
		for _, h := range w.hosts {
			if h.Off() { // systemd-nspawn ends at a reboot
				h.PowerOn(w)
				booted[h] = true
			}
		}
		if len(ended) == 0 {
			return fmt.Errorf("%d hosts have rebooted", len(booted))
		}
		return nil
	})
	if err := <-ended; err != nil || len(booted) != len(w.hosts) {
		w.Fatalf("%d hosts have rebooted: %v", len(booted), err)
	}
	w.serves(w.hosts...)

	for _, path := range []string{strings.Fields(commands[1])[2], "dist/new.deb"} {
		w.laptop.CopyIn(w, build(w.T, newVersion, "deb"), "/root/"+path, 0o644)
	}
	w.works(commands[1])
	for _, h := range w.hosts {
		w.shows(h.must(fmt.Sprintf("/proc/%d/exe", h.agent()), "version"), newVersion)
	}
}

// replaceDeadHost destroys the host with the data, and returns the hosts of the fixed mesh.
func (w *world) replaceDeadHost() (alive []*host) {
	var st topology.AppStatus
	w.laptop.await(func() error {
		out, err := w.laptop.try("ganglion", "status", "shop/web", "-o", "json")
		if json.Unmarshal([]byte(out), &st) != nil || len(st.Data) != 1 || st.Data[0].Mirror == nil || st.Data[0].Mirror.Taken.IsZero() {
			return fmt.Errorf("no mirror: %v: %s", err, out)
		}
		return nil
	})
	home := st.Data[0].Host
	w.hook.Take()
	w.destroy(w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return boxName(h) == home })])
	fresh := w.rent("box4")
	w.notified("host " + home + " is lost")
	w.typeSection("guide", "Replace a dead host", "box1", home, "box2", st.Data[0].Mirror.Host)
	w.works("ganglion reboot box4 --dry-run") // it has its consent from the host block
	w.shows(fresh.must("ganglion", "version"), newVersion)
	alive = slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h.Off() })
	w.serves(alive...)
	return alive
}

//go:build linux

package standin_test

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/ganglion-mesh/ganglion/integration/standin"
)

// standIn is the file in each stand-in directory.
const standIn = "stand-in.txt"

// makeStandIn creates a file, or a directory for a name that ends in a slash. A file can be
// executed, and holds its own name.
func (d *deployment) makeStandIn(name string) {
	if strings.HasSuffix(name, "/") {
		d.must(os.MkdirAll(name, 0o777))
		name += standIn
	}
	if _, err := os.Stat(name); err != nil {
		d.must(os.MkdirAll(filepath.Dir(name), 0o777))
		_ = os.Remove(name) // a link that leads nowhere
		d.must(os.WriteFile(name, []byte("#!"+standin.Script+"\n"+name), 0o755))
	}
}

// ofKernel reports whether a path of the host is the machine's own, also in the private root.
func ofKernel(name string) bool {
	return slices.Contains([]string{"proc", "sys", "dev"}, strings.Split(path.Clean(name)+"/", "/")[1])
}

// makeFiles creates the files that the project needs under Docker too, and fills d.missing.
func (d *deployment) makeFiles() {
	listed, _ := os.ReadFile(filepath.Join(d.dir, "MOUNTED.txt")) // it is optional
	for name := range strings.Lines(string(listed)) {
		if name = strings.TrimSpace(name); name != "" {
			d.makeStandIn(d.dir + "/" + name)
		}
	}
	for _, s := range d.services() {
		if b := s.Build; b != nil && path.IsAbs(b.Context) && b.DockerfileInline == "" {
			d.makeStandIn(path.Join(b.Context, b.Dockerfile))
		}
		for _, f := range d.files(s) {
			if strings.HasPrefix(f.File, d.dir) {
				d.makeStandIn(f.File)
			}
		}
		for _, v := range s.Volumes {
			local := strings.HasPrefix(v.Source, os.Getenv(privateRoot)) || strings.HasPrefix(v.Source, os.Getenv("HOME"))
			if v.Type != types.VolumeTypeBind || local || path.Ext(v.Source) == ".sock" {
				continue
			}
			name := path.Clean(v.Source)
			info, err := os.Stat(name)
			isFile := slices.Contains([]string{"localtime", "timezone", "hostname"}, path.Base(name)) || len(path.Ext(name)) > 2
			switch {
			case ofKernel(name):
			case isFile && (err != nil || !info.IsDir()): // Docker needs it too
				d.makeStandIn(name)
			case err != nil || madeByAnother(name):
				d.missing = append(d.missing, name+"/")
			case info.IsDir():
				d.makeStandIn(name + "/")
			}
		}
	}
	d.giveToWriters()
}

// madeByAnother reports whether a directory is a stand-in. All projects share the private root.
func madeByAnother(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode()&(os.ModePerm|os.ModeSticky) == 0o777
}

// giveToWriters gives each local directory to the user who writes there, as it is under Docker.
func (d *deployment) giveToWriters() {
	owners := map[string]int{}
	for _, s := range d.services() {
		uid, _ := ids(s)
		for _, m := range d.mounts(s) {
			if m.Type != types.VolumeTypeBind || !takesMark(m) || !strings.HasPrefix(m.Source+"/", d.dir+"/") {
				continue
			}
			if _, err := os.Stat(m.Source); err != nil && uid == 0 {
				continue // Docker makes it, for root
			}
			owner, mode := cmp.Or(uid, standin.Dropped), os.FileMode(0o755)
			if other, ok := owners[m.Source]; ok && other != owner {
				owner, mode = 0, 0o777
			}
			owners[m.Source] = owner
			d.must(errors.Join(os.MkdirAll(m.Source, mode), os.Chmod(m.Source, mode), os.Chown(m.Source, owner, owner)))
		}
	}
}

// image returns an archive, as docker save writes it, that lets each service of an image start.
func (d *deployment) image(name string) []byte {
	spec := standin.Spec{Checks: map[string]bool{}, Once: map[string]standin.Question{}}
	programs := []string{standin.Ask, standin.Script, "/bin/sh", imageCommand}
	layer := map[string]member{"tmp/": {mode: 0o1777}, imageDir[1:] + "/": {mode: 0o755}}
	passwd, groups, port := "root:x:0:0::/root:/bin/sh\n", "root:x:0:\n", 0
	for _, s := range d.services() {
		if imageOf(s) != name {
			continue
		}
		port = d.privatePort(s)
		spec.Listen = append(spec.Listen, fmt.Sprintf("tcp :%d", port))
		for _, p := range s.Ports {
			spec.Listen = append(spec.Listen, fmt.Sprintf("%s :%d", p.Protocol, p.Target))
		}
		for _, exposed := range s.Expose {
			number, protocol, _ := strings.Cut(exposed, "/")
			spec.Listen = append(spec.Listen, cmp.Or(protocol, "tcp")+" :"+number)
		}
		if d.once(s) {
			q := spec.Once[standin.Key(argv(s))]
			spec.Once[standin.Key(argv(s))] = standin.Question{Create: append(q.Create, d.marks(s)...), Read: append(q.Read, d.paths(s)...)}
		}
		for _, command := range [][]string{argv(s), check(s)} {
			if len(command) > 0 && strings.Contains(command[0], "/") && !path.IsAbs(command[0]) {
				programs = append(programs, path.Join(cmp.Or(s.WorkingDir, imageDir), command[0]))
			} else if len(command) > 0 {
				programs = append(programs, command[0])
			}
		}
		spec.Checks[standin.Key(check(s))] = true
		for _, account := range append(strings.Split(s.User, ":"), s.GroupAdd...) {
			if account != "root" && strings.Trim(account, "0123456789") != "" {
				passwd += fmt.Sprintf("%s:x:%d:%[2]d::/:/bin/sh\n", account, namedID)
				groups += fmt.Sprintf("%s:x:%d:\n", account, namedID)
			}
		}
		for _, m := range d.mounts(s) {
			if m.Type == types.VolumeTypeVolume {
				layer[m.Target[1:]+"/"] = member{mode: 0o777}
			}
		}
	}
	for _, program := range programs {
		if !path.IsAbs(program) {
			program = "/usr/bin/" + program
		}
		if program != standin.Probe {
			layer[path.Clean(program)[1:]] = member{link: standin.Probe}
		}
	}
	layer["etc/passwd"], layer["etc/group"] = member{content: []byte(passwd)}, member{content: []byte(groups)}
	layer[standin.SpecFile[1:]] = member{content: d.json(spec)}
	base, top := d.tar(map[string]member{standin.Probe[1:]: {content: d.probe, mode: 0o755}}), d.tar(layer)
	digest := func(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }
	type object = map[string]any
	config := d.json(object{
		"os": "linux", "architecture": runtime.GOARCH,
		"rootfs": object{"type": "layers", "diff_ids": []string{digest(base), digest(top)}},
		"config": object{
			"Entrypoint": []string{standin.Probe}, "Cmd": []string{imageCommand}, "WorkingDir": imageDir,
			"Env": []string{"PATH=" + imagePath}, "ExposedPorts": object{fmt.Sprintf("%d/tcp", port): object{}},
		},
	})
	return d.tar(map[string]member{
		"config.json": {content: config}, "base.tar": {content: base}, "top.tar": {content: top},
		"manifest.json": {content: d.json([]object{{"Config": "config.json", "Layers": []string{"base.tar", "top.tar"}}})},
	})
}

// makeBuilder puts a docker into the user's PATH. It checks the context of a build, and saves each image as archive.
func (d *deployment) makeBuilder(archive []byte) {
	const script = `#!/bin/sh
PATH=/usr/bin:/bin
for last; do :; done
case $1 in
build) case $last in *://*) ;; *) ls -d "$last/." ;; esac ;;
info) echo {} ;;
save) cat "$0.tar" ;;
esac
`
	docker := filepath.Join(d.hosts[0].Dir, "bin", "docker")
	d.must(os.MkdirAll(filepath.Dir(docker), 0o755))
	d.must(os.WriteFile(docker+".tar", archive, 0o644))
	d.must(os.WriteFile(docker, []byte(script), 0o755))
}

// member is an entry of an archive. The name of a directory ends in a slash.
type member struct {
	content []byte
	link    string
	mode    int64
}

func (d *deployment) tar(members map[string]member) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		m := members[name]
		h := &tar.Header{Name: name, Mode: cmp.Or(m.mode, 0o644), Size: int64(len(m.content)), Linkname: m.link}
		if m.link != "" {
			h.Typeflag = tar.TypeSymlink
		}
		d.must(w.WriteHeader(h))
		_, err := w.Write(m.content)
		d.must(err)
	}
	d.must(w.Close())
	return out.Bytes()
}

func (d *deployment) json(v any) []byte {
	text, err := json.Marshal(v)
	d.must(err)
	return text
}

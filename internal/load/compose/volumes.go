package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// baseName returns the text from which the name of the mount's volume is derived.
func (m *mount) baseName() string {
	if m.kind == kindBind {
		return path.Base(strings.ReplaceAll(m.source, `\`, "/"))
	}
	return cmp.Or(m.source, path.Base(m.target))
}

// newVolumeName returns a name for a new volume of an app.
func newVolumeName(s *service, base string) string {
	return uniqueValidName(base, "data", func(name string) bool { _, ok := s.app.Volumes[name]; return ok })
}

// deployedVolumeName returns the name of the deployed volume that corresponds to this mount, or "". Volume names are derived
// from the mount's source. Where that gave several, such as data and data-2, the mount path decides.
func (m *mount) deployedVolumeName() string {
	if m.retainedVolume != "" {
		return m.retainedVolume
	}

	base, volumes := uniqueValidName(m.baseName(), "data", func(string) bool { return false }), m.service.deployed.Volumes
	for name, v := range volumes {
		if rest, named := strings.CutPrefix(name, base); v.Path == m.target && (named && numberSuffix().MatchString(rest) || v.File != "" && m.kind == kindBind) {
			return name
		}
	}

	// Nothing matches by both name and path. The user may have changed the mount path, so match by name alone. Give up if
	// the deployed volume could belong to another mount: one with the same name, or one at the volume's old path. For a
	// Compose named volume, only the name counts.
	alsoMatches := func(o *mount) bool {
		isOtherVolume := m.kind == kindVolume && m.source != "" && naming.Sanitize(o.baseName()) != naming.Sanitize(m.baseName())
		return o != m && (o.target == volumes[base].Path && !isOtherVolume || o.baseName() == m.baseName())
	}
	if volumes[base].Path == "" || slices.ContainsFunc(m.service.mounts, alsoMatches) {
		return ""
	}
	return base // same volume name, new mount path
}

var numberSuffix = lazyregexp.New(`^(-[0-9]+)?$`)

// deployedVolume returns the deployed volume that corresponds to this mount, or the zero volume.
func (m *mount) deployedVolume() intent.Volume {
	return m.service.deployed.Volumes[m.deployedVolumeName()]
}

// deployedSource returns the Volume.Source with which this mount is deployed now, or "". If the mount refers to another
// app's volume, it returns that volume's source.
func (m *mount) deployedSource() string {
	app, volume, borrows := m.deployedVolume().Lender(m.deployedVolumeName())
	if i := slices.IndexFunc(m.service.project.Apps, func(d DeployedApp) bool { return d.Spec.Name == app }); borrows && i >= 0 {
		return m.service.project.Apps[i].Spec.Volumes[volume].Source
	}
	return m.deployedVolume().Source
}

// keepsDeployedSource reports whether the volume keeps its deployed source, because this checkout lacks the local files.
func (m *mount) keepsDeployedSource() bool {
	return m.kind == kindBind && m.local.Files == 0 && m.deployedSource() != "" && (m.chosenForm == "" || m.isSingleFile)
}

// ownsExistingVolume reports whether this mount is already deployed as a volume that holds its own data, as opposed to mounting
// another volume.
func (m *mount) ownsExistingVolume() bool {
	name := m.deployedVolumeName()
	return name != "" && m.service.deployed.Volumes[name].From == ""
}

// dataName matches the names that people give to directories of data.
var dataName = lazyregexp.New(`(?i)(data|(^|[-_.])(db|database|storage|uploads?|media|backups?|logs?|cache|letsencrypt))($|[-_.0-9])`)

// shouldUploadLocalFiles reports whether the mount's local files are packed and sent with the app, as its volume's source. That
// suits files of the project, such as a site or a configuration, but not data.
func (m *mount) shouldUploadLocalFiles() bool {
	switch {
	case m.kind != kindBind:
		return false
	case m.isSingleFile, m.chosenForm == asSource, m.keepsDeployedSource():
		return true
	case m.chosenForm == asData:
		return false
	}
	data := m.local.Data || m.local.Large || dataName().MatchString(path.Base(m.source)) ||
		dataName().MatchString(path.Base(m.target)) || strings.HasPrefix(m.target, "/var/lib/")
	return m.local.Dir && m.local.Files > 0 && !data
}

// declareVolumes groups the mounts that show the same files, and declares one volume for each group. For example, ./app and
// ./app/static share a volume. There are two exceptions. A subdirectory that is already deployed as a separate volume stays
// separate. And directories that are uploaded with the app are never grouped with those that are not.
func (p *project) declareVolumes(mounts []*mount) {
	names := nameVolumes(mounts)
	sentWithApp, keepsOwnVolume := map[string]bool{}, map[string]bool{}
	for _, m := range mounts {
		allSentSoFar, seen := sentWithApp[m.store]
		sentWithApp[m.store], keepsOwnVolume[m.store] = m.shouldUploadLocalFiles() && (allSentSoFar || !seen), keepsOwnVolume[m.store] || m.ownsExistingVolume()
	}

	mountsByRoot := map[string][]*mount{}
	for _, m := range mounts {
		if m.isSingleFile {
			p.declareVolumesForSource(m.store, []*mount{m}, true, names)
			continue
		}
		root := m.store
		for _, outer := range mounts {
			if !keepsOwnVolume[m.store] && !outer.isSingleFile && pathtree.Within(root, outer.store) && sentWithApp[outer.store] == sentWithApp[m.store] {
				root = outer.store
			}
		}
		mountsByRoot[root] = append(mountsByRoot[root], m)
	}

	for _, root := range slices.Sorted(maps.Keys(mountsByRoot)) {
		p.declareVolumesForSource(root, mountsByRoot[root], sentWithApp[root], names)
	}
}

// nameVolumes returns the name of each mount's volume. Deployed volumes keep their names, so that reordering the mounts
// does not swap their data.
func nameVolumes(mounts []*mount) map[*mount]string {
	type volume struct {
		service *service
		name    string
	}

	names, taken := map[*mount]string{}, map[volume]bool{}
	for _, m := range mounts {
		names[m] = m.deployedVolumeName()
		taken[volume{m.service, names[m]}] = true
	}

	for _, m := range mounts {
		if names[m] == "" {
			names[m] = uniqueValidName(m.baseName(), "data", func(name string) bool { return taken[volume{m.service, name}] })
			taken[volume{m.service, names[m]}] = true
		}
	}
	return names
}

// chooseOwningMount decides which of several mounts of the same files stores the data. The others then refer to its volume.
// If one of them already stores the data, it keeps that role. Otherwise the first writable mount of a long-running service
// is preferred.
func chooseOwningMount(root string, mounts []*mount) *mount {
	rank := func(m *mount) (n int) {
		shared := m.service.deployed.Volumes[m.deployedVolumeName()].Shared
		for _, better := range []bool{
			m.store == root, shared, m.ownsExistingVolume(), !m.service.app.Once,
			!m.readOnly, !m.service.hasNoCopies(), m.service.app.Restart.On == "",
		} {
			if n *= 2; better {
				n++
			}
		}
		return n
	}
	return slices.MaxFunc(mounts, func(a, b *mount) int { return rank(a) - rank(b) })
}

// declareVolumesForSource declares the volumes for all mounts of the same files. One mount's volume holds the data, and the others
// refer to it through Volume.From.
func (p *project) declareVolumesForSource(root string, mounts []*mount, sentWithApp bool, names map[*mount]string) {
	owner := chooseOwningMount(root, mounts)
	from, present := owner.service.app.Name+":"+names[owner], owner.service.deployed.Volumes[owner.deployedVolumeName()]
	if app, volume, borrows := present.Lender(names[owner]); borrows && !slices.ContainsFunc(p.services, func(s *service) bool { return s.app.Name == app }) {
		owner.service.note(owner.pos, "the files of %s stay with app %s, whose service the project no longer has", quote(owner.source), app)
		from, owner = app+":"+volume, nil
	}

	for _, m := range mounts {
		v := intent.Volume{Path: m.target, ReadOnly: m.readOnly}
		if m == owner {
			v.Shared = m.needsSharing(len(mounts))
			p.setInitialFiles(&v, m, names[m], sentWithApp)
			p.setOwnerAndMode(&v, m, mounts)
		} else {
			v.From, v.Subdir = strings.TrimSuffix(from, ":"+names[m]), strings.TrimPrefix(m.store[len(root):], "/")
		}
		if (v.Shared || v.From != "") && m.service.app.HasPeers() && m.service.app.Copies() > 1 {
			m.service.reportDifference(m.pos, "peers", "%s has several mounts, so all peers would share its files and run on one host; mount it once", quote(m.source))
		}
		if err := m.service.updateAppIfValid(func(a *intent.App) { put(&a.Volumes, names[m], v) }); err != nil {
			m.service.reportFatal(m.pos, "the volume at %s cannot be used: %s", quote(m.target), firstReason(err))
		}
	}
}

// needsSharing reports whether this mount's volume must set Volume.Shared. Replicas share a volume, as under Docker, unless
// the app uses Port.Peers. If turning sharing on or off would cut deployed replicas off from their files, the user must
// confirm with --accept.
func (m *mount) needsSharing(mountCount int) bool {
	s, wasShared := m.service, m.deployedVolume().Shared
	replicas := s.app.Copies() > 1
	shared := mountCount > 1 || !s.app.HasPeers() && (wasShared || m.source != "" && replicas && !m.isSingleFile)
	if replicas && shared != wasShared && m.ownsExistingVolume() && s.deployed.Copies() > 1 && (s.app.HasPeers() || s.deployed.HasPeers()) {
		s.reportDifference(m.pos, "peers", "only replica 0 keeps its files at %s: peers have a volume each, and other replicas share one", quote(m.target))
	}
	return shared
}

// setInitialFiles decides how local files get into a volume. Project files are uploaded at each apply, as Volume.Source.
// Existing data is imported once, if Options.CopyData is set. Both can apply to one volume: the import then preserves the
// files' owners, and later uploads never delete those files.
func (p *project) setInitialFiles(v *intent.Volume, m *mount, name string, sentWithApp bool) {
	source := p.localPath(m.source)
	if sentWithApp {
		v.Source, v.KeepFirst = source, m.chosenForm != asSource && !m.isSingleFile
	}
	if sentWithApp && m.keepsDeployedSource() {
		v.Source = m.deployedSource()
		m.service.note(m.pos, "%s is missing or empty here; the volume keeps its files", quote(m.source))
	}

	switch {
	case m.isSingleFile:
		v.File = cmp.Or(m.deployedVolume().File, singleFileName(m.target))
	case m.local.Files == 0, sentWithApp && (m.chosenForm == asSource || m.service.hasNoCopies()):
	case p.CopyData:
		p.data = append(p.data, LocalDataImport{m.service.app.Name, name, source})
	case m.ownsExistingVolume():
	case !sentWithApp:
		m.service.reportDifference(m.pos, m.source, "%s becomes a volume, which would start without its files; "+
			"stop the program that writes them, and bring them along with apply --copy-data", quote(m.source))
	case m.local.Mixed:
		m.service.note(m.pos, "the files in %s get the owner of that directory, and only the owner may write them; "+
			"a first apply with --copy-data keeps all owners and modes", quote(m.source))
	}
}

// setOwnerAndMode gives a new volume the owner and the mode of its local path. A deployed volume keeps its declared
// ones, so that applying from another checkout changes nothing.
func (p *project) setOwnerAndMode(v *intent.Volume, m *mount, mounts []*mount) {
	noCopy := func(o *mount) bool { return o.noCopy }
	switch {
	case m.ownsExistingVolume():
		v.Owner, v.Mode = m.deployedVolume().Owner, m.deployedVolume().Mode
	case slices.ContainsFunc(mounts, noCopy) && slices.ContainsFunc(mounts, func(o *mount) bool { return !o.noCopy }):
		m.service.note(m.pos, "nocopy has no effect on %s, because another mount lacks it: the volume begins with the files of an image", quote(m.target))
	case m.noCopy:
		v.Mode = "0755"
	case !slices.ContainsFunc(mounts, (*mount).isWritable):
	case v.Source != "":
		v.Owner, v.Mode = m.local.Owner, m.modeIfWidelyWritable()
	case m.local.Dir:
		v.Owner, v.Mode = m.local.Owner, fmt.Sprintf("%04o", m.local.Mode|0o700)
	}
}

// modeIfWidelyWritable returns the mode of the local path if its group or others may write, since packing drops those
// bits. Otherwise it returns "".
func (m *mount) modeIfWidelyWritable() string {
	if m.local.Mode&0o022 == 0 {
		return ""
	}
	return fmt.Sprintf("%04o", m.local.Mode)
}

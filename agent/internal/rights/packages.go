package rights

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// PackageUsers sorts the mesh's packages into those of a limited token's apps and those of other apps. A digest is no
// secret, because the list of processes shows it. So such a token reaches the package of another app only if it has the
// content already.
type PackageUsers struct {
	own, others map[string]bool // by digest
	downloads   map[state.Package]bool
}

// PackageUsersFor sorts the packages of apps, named images and live programs by whether the operator's rights cover a user.
func PackageUsersFor(st *state.State, op api.Operator) PackageUsers {
	u := PackageUsers{own: map[string]bool{}, others: map[string]bool{}, downloads: map[state.Package]bool{}}
	add := func(own bool, packages []state.Package) {
		for _, p := range packages {
			if isDownload(p) {
				u.downloads[download(p)] = true
			}
			if own {
				u.own[DigestOf(p)] = true
			} else {
				u.others[DigestOf(p)] = true
			}
		}
	}

	granted, reads, writes := op.Rights, op.At(topology.CanRead), op.At(topology.CanWrite)
	if t, ok := st.Token(op.ID); ok {
		granted = t.Terms.Rights
	}
	isWriter := op.Highest() == topology.CanWrite
	for _, app := range st.Apps() {
		mayRead, mayWrite := reads.Covers(app.Spec.Name), writes.Holds(app.Spec.Name)
		for _, p := range app.Packages() {
			// The source of files or of a volume may hold an env file, which hosts give to every token that can write something.
			isSource := p.Kind == "" && p.Program == ""
			add(mayRead && (!isSource || !isWriter || mayWrite), []state.Package{p})
		}
	}
	for _, image := range state.ImagesOf(st).Named { // an administrator's names are for everybody
		add(!image.Owner.Scoped() || granted.Includes(image.Owner), image.Packages())
	}
	for _, p := range st.Programs() {
		add(granted.Includes(p.Rights), p.Packages())
	}
	return u
}

// DigestOf returns the digest of a package, also of one that is named by its URL.
func DigestOf(p state.Package) string {
	if isDownload(p) {
		return p.Digest
	}
	return p.Artifact
}

func isDownload(p state.Package) bool { return strings.HasPrefix(p.Artifact, "https://") }

func download(p state.Package) state.Package {
	return state.Package{Artifact: p.Artifact, Digest: p.Digest}
}

// IsOwn reports whether the operator's rights cover a user of the package.
func (u PackageUsers) IsOwn(p state.Package) bool { return u.own[DigestOf(p)] }

// IsForeign reports whether only others use the package. Whoever knows the URL of a download has its content, because
// downloads send no credentials.
func (u PackageUsers) IsForeign(p state.Package) bool {
	return u.others[DigestOf(p)] && !u.IsOwn(p) && !u.downloads[download(p)]
}

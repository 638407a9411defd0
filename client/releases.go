package client

import (
	"context"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Releases returns the kept releases of a project, the newest first.
func (c *Client) Releases(ctx context.Context, project string) ([]api.Release, error) {
	return get[[]api.Release](ctx, c, releasesPath(project), nil)
}

// DeclaredInRelease returns the apps of a project as one of its releases declared them. intent.Diff compares two results.
func (c *Client) DeclaredInRelease(ctx context.Context, project string, number int) (intent.Intents, error) {
	return get[intent.Intents](ctx, c, releasesPath(project)+"/"+strconv.Itoa(number), nil)
}

func releasesPath(project string) string { return "/v1/sets/" + url.PathEscape(project) + "/releases" }

// releaseNote returns the note that the apply sends: that of the declaration, or else the commit of its files.
func (dep *Deployment) releaseNote(ctx context.Context) (string, error) {
	note := dep.decl.Note
	if note == "" && dep.decl.Set != "" {
		note = describeCommit(ctx, dep.decl.Path)
	}
	if note == "" {
		return "", nil
	}
	switch sets, err := dep.readDeployed(ctx); {
	case err != nil && dep.decl.Note != "":
		return "", err
	case sets.Deployed == nil: // a leader of 0.6 refuses the field, and the default note is not worth a failed apply
		return "", nil
	}
	return note, nil
}

// describeCommit returns the short hash and the subject of the commit that is checked out at path, or "" if git does not
// tell. The hash ends with "-dirty" if a tracked file has changes.
func describeCommit(ctx context.Context, path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	if !info.IsDir() {
		path = filepath.Dir(path)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	git := func(args ...string) ([]byte, error) {
		return exec.CommandContext(ctx, "git", append([]string{"--no-optional-locks", "-C", path}, args...)...).Output()
	}

	commit, err := git("log", "-1", "--no-show-signature", "--format=%h %s")
	if err != nil {
		return ""
	}
	words := strings.FieldsFunc(string(commit), func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
	if changes, _ := git("status", "--porcelain", "--untracked-files=no"); len(changes) > 0 && len(words) > 0 {
		words[0] += "-dirty"
	}
	return clip.Prefix(strings.Join(words, " "), state.MaxNoteBytes)
}

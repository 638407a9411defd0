package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// The image has neither ENTRYPOINT nor CMD, and the app that stays for the volume has no command either. The
// first service has no copy, because the driver of this mesh cannot start one from arguments alone.
func TestPruningAServiceKeepsItsSharedVolumeIfItsImageHasNoCommand(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		pushed(t, m, savedImage(t, native(image.Config{Cmd: []string{}}), "bin/sleep"), "bare", "")
		web := "  web: {image: bare, command: [sleep], deploy: {replicas: 0}, volumes: [data:/data]}\n"
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", web+dataVolume))
		expect(t, m, 0, "stays without copies", "", "apply --prune --yes "+composeDir(t, "shop", service("api", "volumes: [data:/files]")+dataVolume))
		expect(t, m, 0, "shop-web/0", "", "volume list shop/api")
	})
}

func userOf(volumes map[string]intent.Volume, lenders ...intent.App) volumeUser {
	return volumeUser{target: target{app: "api"}, spec: intent.App{Name: "api", Volumes: volumes}, lenders: lenders}
}

func TestRestoreOfAnAppNeverReplacesVolumesThatItDoesNotMount(t *testing.T) {
	type volumes = map[string]intent.Volume
	borrowed := intent.Volume{From: "web:uploads"}
	web, cms := intent.App{Name: "web", Volumes: volumes{"uploads": {}}}, intent.App{Name: "cms", Volumes: volumes{"pages": {}}}
	for what, c := range map[string]struct {
		user          volumeUser
		want, refusal string
	}{
		"all of one app":      {userOf(volumes{"files": borrowed}, web), "web", ""},
		"own data too":        {userOf(volumes{"files": borrowed, "own": {}}, web), "api", ""},
		"a part of one app":   {userOf(volumes{"files": borrowed}, intent.App{Name: "web", Volumes: volumes{"uploads": {}, "db": {}}}), "", "together with db"},
		"volumes of two apps": {userOf(volumes{"files": borrowed, "pages": {From: "cms"}}, cms, web), "", "name one of those apps"},
	} {
		got, err := c.user.restoreTarget(&cli{out: io.Discard, errs: io.Discard, env: func(string) (string, bool) { return "", false }})
		if got.app != c.want || (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %q, %v", what, got.app, err)
		}
	}
}

func TestSharedVolumeFileIsFoundInItsOwnersBackup(t *testing.T) {
	u := userOf(map[string]intent.Volume{"own": {Path: "/srv"}, "thumbs": {Path: "/srv/thumbs", From: "web:uploads", Subdir: "small"}})
	for file, want := range map[string]string{
		"own/a": "api own/a", "/srv/a": "api /srv/a", "/elsewhere": "api /elsewhere",
		"thumbs/a": "web uploads/small/a", "/srv/thumbs/a": "web uploads/small/a", "/srv/thumbs/.": "web uploads/small/.",
	} {
		if owner, path := u.locateFile(file); owner.app+" "+path != want {
			t.Errorf("%s is at %s %s, want %s", file, owner.app, path, want)
		}
	}
}

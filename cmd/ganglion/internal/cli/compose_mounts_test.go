package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestReplacingAVolumeAtTheSamePathNeedsConfirmation(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := filesApp("/srv/pg")
		m.Apply(db)
		expect(t, m, 0, "is ready", declared(t, db, "17"), "apply -")
		fillVolumes(t, m)
		db.Volumes["pg18"] = db.Volumes["files"]
		delete(db.Volumes, "files")
		expect(t, m, 1, "would no longer see its files in /srv/pg", declared(t, db, "18"), "apply -")
		expect(t, m, 0, "is ready", declared(t, db, "18"), "apply - --yes")
		expect(t, m, 0, "is ready", "", "rollback db --yes")
		findsRows(t, m)
		db.Volumes = map[string]intent.Volume{"files": {}}
		expect(t, m, exitUsage, "would start empty", declared(t, db, "19"), "apply - --yes")
	})
}

func TestApplyFromAFreshCheckoutKeepsUploadedFilesInTheVolume(t *testing.T) {
	for _, first := range []string{"apply ", "apply --copy-data "} {
		projectMesh(t, virtual.Config{Hosts: 1, Seed: 2}, func(t *testing.T, m *virtual.Mesh) {
			web := service("web", "volumes: [./wp-content:/wp-content]")
			holds := func(name string) string {
				text, _ := os.ReadFile(filepath.Join(m.Host("h1").CopyDir("shop-web/0"), "volumes/wp-content", name))
				return string(text)
			}
			const cutOff = "writes will not reach ./wp-content"
			expect(t, m, 0, cutOff, "", first+composeDir(t, "shop", web, "wp-content/theme", "1", "wp-content/uploads/1.jpg", "photo"))
			fresh := composeDir(t, "shop", web, "wp-content/theme", "2")
			expect(t, m, exitChanges, cutOff, "", "plan "+fresh)
			expect(t, m, 0, "uploads/1.jpg (stays in the volume", "", "apply "+fresh)
			if got, _ := onMesh(t, m, "", "apply", fresh); got.errs != "" || strings.Contains(got.out, "volume") {
				t.Errorf("the next apply: %+v", got)
			}
			expect(t, m, 0, "nothing to change", "", "apply "+composeDir(t, "shop", web))
			want(t, "the volume", holds("theme")+" "+holds("uploads/1.jpg"), "2 photo")
		})
	}
}

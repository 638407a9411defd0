package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// shop is a group in a mesh: web borrows a volume of files, and db has data of its own.
type shop struct {
	t *testing.T
	m *Mesh
}

// shopRows are the files that stand for the data of a shop, by copy.
var shopRows = map[string]string{"files/0": "volumes/up/row", "db/0": "state/row"}

func openShop(t *testing.T, m *Mesh, lenders int, mirror *intent.Mirror) (shop, *Host) {
	m.Form()
	files, web, db := App("files", lenders), App("web", 2), App("db", 1)
	files.Volumes = map[string]intent.Volume{"up": {Path: "/srv/up", Shared: true, Mirror: mirror}}
	web.Volumes = map[string]intent.Volume{"up": {Path: "/srv/up", From: "files"}}
	db.Volumes, db.Place.With = map[string]intent.Volume{"data": {Mirror: mirror}}, []string{"web"}
	files.Run.User, web.Run.User = "www", "www"
	m.Apply(files, web, db)
	s := shop{t, m}
	home := s.await(nil)
	for n := 1; n < lenders; n++ { // as a real driver does
		if err := os.MkdirAll(filepath.Join(home.CopyDir(fmt.Sprint("files/", n)), "state"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return s, home
}

// await waits until all copies are ready on one host, which is want unless that is nil.
func (s shop) await(want *Host) *Host {
	s.t.Helper()
	var host string
	s.m.Await(3*time.Minute, "the group on one host", func(ctx context.Context) error {
		for _, app := range []string{"db", "files", "web"} {
			st, err := s.m.Status(ctx, app)
			if err != nil {
				return err
			}
			if host = st.Group.Host; st.Ready != st.Want || st.Group.To != "" || want != nil && host != want.Name {
				return fmt.Errorf("%s: %+v, with the copies %+v", app, st.Group, st.Copies)
			}
			for _, c := range st.Copies {
				if c.Host != host {
					s.t.Fatalf("%s is on %s, and its group on %s", c.ID, c.Host, host)
				}
			}
		}
		return nil
	})
	return s.m.Host(host)
}

func (s shop) write(h *Host, text string) {
	s.t.Helper()
	for id, row := range shopRows {
		path := filepath.Join(h.CopyDir(id), row)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// expect waits for the group on a host, and reads its data there.
func (s shop) expect(h *Host, text string) {
	s.t.Helper()
	s.await(h)
	for id, row := range shopRows {
		if got, err := os.ReadFile(filepath.Join(h.CopyDir(id), row)); string(got) != text {
			s.t.Fatalf("on %s, %s has %q, %v; want %q", h.Name, id, got, err, text)
		}
	}
}

func (s shop) post(path string, body any) {
	s.t.Helper()
	s.m.Post(path, body, nil)
}

// A group moves with the data of all members, whether its lender has copies or none.
func TestGroupMovesAndDrainsWithItsData(t *testing.T) {
	for _, lenders := range []int{0, 2} {
		Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
			s, first := openShop(t, m, lenders, nil)
			s.write(first, "first")
			second := mirrored{t, m}.other(first)
			s.post("/v1/apps/web/move", api.MoveRequest{Host: second.Name})
			s.expect(second, "first")

			s.write(second, "second")
			s.post("/v1/hosts/"+first.Name+"/drain", api.DrainRequest{})
			s.post("/v1/hosts/"+second.Name+"/drain", api.DrainRequest{MoveData: true})
			third := mirrored{t, m}.other(first, second)
			s.expect(third, "second")
			if err := m.Delete(t.Context(), "files"); err == nil || !strings.Contains(err.Error(), "delete web first") {
				t.Errorf("the lender is deleted: %v", err)
			}

			s.post("/v1/hosts/"+first.Name+"/undrain", nil)
			s.post("/v1/apps/db/move", api.MoveRequest{Host: first.Name})
			first.Crash()
			s.expect(third, "second")
		})
	}
}

// The mirrors of a group are on one host, and the whole group starts from them there.
func TestColocatedAppsRecoverTogetherFromMirrorsOnOneHost(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, lenders := range []int{0, 2} {
		Run(t, Config{Hosts: 4, Seed: 2}, func(t *testing.T, m *Mesh) {
			s, home := openShop(t, m, lenders, &intent.Mirror{Every: 5 * intent.Second})
			s.write(home, "mirrored")
			holders, now := map[string]bool{}, time.Now()
			var last topology.CopyData
			m.Await(2*time.Minute, "mirrors", func(ctx context.Context) error {
				for _, app := range []string{"db", "files"} {
					st, err := m.Status(ctx, app)
					if err != nil {
						return err
					}
					for _, last = range st.Data {
						if !last.Mirror.Taken.After(now) {
							return fmt.Errorf("%s: %+v", last.Copy, last.Mirror)
						}
						holders[last.Mirror.Host] = true
					}
				}
				return nil
			})
			if len(holders) != 1 {
				t.Fatalf("the mirrors are on %v", holders)
			}
			home.Crash()
			s.write(home, "later")
			s.post("/v1/apps/web/recover", api.RecoverRequest{})
			s.expect(m.Host(last.Mirror.Host), "mirrored")
		})
	}
}

package client

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

var remoteStorage = lazyregexp.New(`^[a-z0-9]+:`)

type resticRepository struct{ restic.Repository }

func openRepository(req RebuildRequest) (_ repository, err error) {
	r := restic.Repository{Location: req.Repository, Password: req.Password, Env: map[string]string{}}
	if !remoteStorage().MatchString(r.Location) {
		r.Location, err = filepath.Abs(r.Location)
		return resticRepository{r}, err
	}
	for _, variable := range req.Environ {
		if name, value, _ := strings.Cut(variable, "="); restic.IsStorageVariable(name) || name == "SSH_AUTH_SOCK" || name == "HOME" {
			r.Env[name] = value
		}
	}
	return resticRepository{r.WithCredentialsInURL()}, nil
}

func (r resticRepository) backups(ctx context.Context) (list []savedBackup, err error) {
	snapshots, err := r.Snapshots(ctx)
	for _, s := range snapshots {
		list = append(list, savedBackup{id: s.ID, mesh: s.Mesh, subject: s.Name, taken: s.Taken, meshID: s.MeshID, formerMeshes: strings.Fields(s.FormerMeshes)})
	}
	return list, err
}

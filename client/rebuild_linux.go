package client

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/ganglion-mesh/ganglion/workload/restic"
)

var (
	// storageVariable matches the variables by which restic finds credentials and certificates.
	storageVariable = regexp.MustCompile(`^((AWS|MINIO|B2|AZURE|GOOGLE|OS|ST|RCLONE|RESTIC_(AWS|REST|TLS))_\w+|RESTIC_CACERT|SSH_AUTH_SOCK|HOME)$`)
	remoteStorage   = regexp.MustCompile(`^[a-z0-9]+:`)
)

type resticRepository struct{ restic.Repository }

func openRepository(req RebuildRequest) (_ repository, err error) {
	r := restic.Repository{Location: req.Repository, Password: req.Password, Env: map[string]string{}}
	if !remoteStorage.MatchString(r.Location) {
		r.Location, err = filepath.Abs(r.Location)
		return resticRepository{r}, err
	}
	for _, variable := range req.Environ {
		if name, value, _ := strings.Cut(variable, "="); storageVariable.MatchString(name) {
			r.Env[name] = value
		}
	}
	return resticRepository{r.WithLogin()}, nil
}

func (r resticRepository) backups(ctx context.Context) (list []savedBackup, err error) {
	snapshots, err := r.Snapshots(ctx)
	for _, s := range snapshots {
		list = append(list, savedBackup{id: s.ID, mesh: s.Mesh, subject: s.Name, taken: s.Taken})
	}
	return list, err
}

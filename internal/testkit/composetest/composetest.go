// Package composetest reads a Compose project with compose-go, the library of docker compose. Tests compare our own
// reader and the deployed apps with its result. No program may link the package.
package composetest

import (
	"cmp"
	"context"
	"io"
	"path/filepath"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"
)

// Load reads the project in dir with the options of docker compose, and with env as the whole
// environment. Unlike Compose, it declares each named volume that the project only uses.
func Load(dir string, env map[string]string) (*types.Project, error) {
	logrus.SetOutput(io.Discard) // the warnings of compose-go
	p, err := loadProject(dir, env, true)
	if err == nil || !strings.Contains(err.Error(), "refers to undefined volume") {
		return p, err
	}

	if p, err = loadProject(dir, env, false); err != nil {
		return nil, err
	}
	if p.Volumes == nil {
		p.Volumes = types.Volumes{}
	}
	for _, s := range p.Services {
		for _, v := range s.Volumes {
			if _, declared := p.Volumes[v.Source]; !declared && v.Type == types.VolumeTypeVolume && v.Source != "" {
				p.Volumes[v.Source] = types.VolumeConfig{Name: p.Name + "_" + v.Source}
			}
		}
	}
	return p, nil
}

func loadProject(dir string, env map[string]string, consistent bool) (*types.Project, error) {
	// cli.WithConfigFileEnv would look in the directory of the test.
	withComposeFileEnv := func(o *cli.ProjectOptions) error {
		for name := range strings.SplitSeq(o.Environment["COMPOSE_FILE"], cmp.Or(o.Environment["COMPOSE_PATH_SEPARATOR"], ":")) {
			if name != "" {
				o.ConfigPaths = append(o.ConfigPaths, filepath.Join(dir, name))
			}
		}
		return nil
	}

	options, err := cli.NewProjectOptions(nil, cli.WithWorkingDirectory(dir), cli.WithEnv(types.Mapping(env).Values()), cli.WithEnvFiles(),
		cli.WithDotEnv, withComposeFileEnv, cli.WithDefaultConfigPath, cli.WithDefaultProfiles(), cli.WithDiscardEnvFile, cli.WithConsistency(consistent))
	if err != nil {
		return nil, err
	}
	return options.LoadProject(context.Background())
}

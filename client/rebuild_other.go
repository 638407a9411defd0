//go:build !linux

package client

import "github.com/ganglion-mesh/ganglion/agent/api"

func openRepository(RebuildRequest) (repository, error) {
	return nil, api.Invalidf("recover: this needs Linux; run it on the new host, or say --ssh USER@HOST")
}

package client

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestLeaderOfTheLastReleaseIsAskedToConfineAToken(t *testing.T) {
	var got api.TokenRequest
	leader := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := json.NewDecoder(r.Body).Decode(&got); err != nil {
			t.Error(err)
		}
		_, _ = w.Write([]byte(`{"token":"t","role":"operator"}`))
	}))
	defer leader.Close()

	c := New(hidden.With(Config{}, wire.New(leader.URL, leader.Client().Transport, "leader")))
	made, err := c.CreateToken(t.Context(), api.TokenRequest{Role: "operator", Can: topology.CanWrite, Set: "shop"})
	if err != nil || !got.Confined || made.Rights == nil || !made.Rights.Confined {
		t.Errorf("the request is %+v, and the answer %+v, %v", got, made, err)
	}
}

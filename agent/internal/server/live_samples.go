package server

import (
	"context"
	"net/http"

	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// samplesAPI answers the leader's requests for metrics of this host, which feed live programs such as
// autoscalers.
type samplesAPI struct {
	host   string
	sample func(context.Context, peerapi.SampleRequest) peerapi.Samples
}

func (s *samplesAPI) postSamples(r *http.Request, body []byte) (any, error) {
	var req peerapi.SampleRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	answer := s.sample(r.Context(), req)
	answer.Host = s.host
	return answer, nil
}

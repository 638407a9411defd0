package api

// TargetGroup is one entry of GET /v1/prometheus, in the format of Prometheus' http_sd.
type TargetGroup struct {
	Targets []string          `json:"targets"` // host:port
	Labels  map[string]string `json:"labels"`
}

package topology

import "github.com/ganglion-mesh/ganglion/intent"

// RouteStatus is a route with its public URL and the state of its certificate.
type RouteStatus struct {
	intent.Route
	URL   string `json:"url"`
	Until int64  `json:"until,omitempty"` // when its certificate expires, in Unix seconds; 0: it has none
	Why   string `json:"why,omitempty"`   // why the certificate could not be obtained or renewed
	// Failing is when the attempts to get a certificate began to fail, in Unix seconds. It is 0 if they are not failing.
	Failing int64 `json:"failing,omitempty"`
	// AppUntil warns about an app that loads the route's certificate itself and has not received the renewed one. It is the
	// expiry time of the certificate that the app still uses. It is set only if that time is near or past.
	AppUntil int64 `json:"app_until,omitempty"`
}

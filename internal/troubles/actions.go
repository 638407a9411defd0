package troubles

import (
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// actionOfCommand returns the request that has the same effect as an advised command, or nil if a dashboard should offer none.
func actionOfCommand(command ...string) *Action {
	switch {
	case len(command) == 1 && command[0] == "thaw":
		return &Action{Label: "Thaw", Question: "End the freeze?", Path: "/v1/thaw", Body: api.ThawRequest{}}
	case len(command) != 2 || strings.Contains(command[1], "/"): // the others take a whole app
		return nil
	}

	switch verb, app := command[0], command[1]; verb {
	case "start":
		return &Action{Label: "Start", Question: "Start all stopped copies of " + app + "?", Path: AppActionURLPath(app, verb)}
	case "dismiss":
		return &Action{Label: "Dismiss", Question: "Dismiss all notices about past events of " + app + "?", Path: AppActionURLPath(app, verb)}
	}
	return nil
}

// AppActionURLPath returns the API path for an action, such as rollback, on an app.
func AppActionURLPath(app, action string) string {
	return "/v1/apps/" + url.PathEscape(app) + "/" + action
}

//go:build linux

package imagelife

// source is the way in which an image reaches the mesh.
type source int

const (
	fromRegistry source = iota
	fromPush            // ganglion image push
	fromArchive         // a path in run.image
)

// recipe says how to run an image of the fixture, and what to expect of it.
type recipe struct {
	source source
	uid    int    // of the process that answers
	port   string // the port that answers
	volume bool   // the hits are counted in a volume
	run    string // more lines of the block run
	blocks string // more lines of the app

	// Parts of the output after a start, SIGHUP and the stop signal. Empty: the image prints
	// none. Only an image with reloaded gets SIGHUP.
	started, reloaded, stopped string
}

// tcpCheck makes a copy ready only when it listens. Its signal handlers are installed by then.
const tcpCheck = "check \"tcp\" {\n every = \"200ms\"\n grace = \"1m\"\n live = false\n}\n"

// ownersVolume holds a file of a foreign owner. Unlike the data, the entrypoint does not chown it.
const ownersVolume = "volume \"owners\" { path = \"/owners\" }\n"

// freePort and its variable let an HTTP server run beside the one on port 80.
const (
	freePort    = "port \"http\" {}\n"
	freePortEnv = "env = { PORT = \"${port.http}\" }\n"
)

var recipes = map[string]recipe{
	"postgres": {
		uid: 999, port: "port-5432", volume: true,
		blocks:  tcpCheck + ownersVolume + `secret "password" { env = "POSTGRES_PASSWORD" }`,
		started: "ready to accept connections", reloaded: "received SIGHUP", stopped: "received fast shutdown request",
	},
	"nginx": {
		uid: 33, port: "port-80", blocks: tcpCheck,
		started: "entrypoint: port 80", reloaded: "reconfiguring", stopped: "(SIGQUIT) received",
	},
	"redis": { // it has the image's HEALTHCHECK
		source: fromPush, uid: 999, port: "port-6379", volume: true,
		started: "Ready to accept connections", stopped: "Received SIGTERM",
	},
	"static": {source: fromArchive, uid: 65534, port: "port-9090", volume: true, blocks: tcpCheck, started: "serving"},
	"s6":     {uid: 33, port: "http", run: freePortEnv, blocks: tcpCheck + freePort},
	"mariadb": {
		uid: 999, port: "port-3306", volume: true,
		blocks:  tcpCheck + `secret "password" { env = "MARIADB_PASSWORD" }`,
		started: "ready for connections", stopped: "Normal shutdown",
	},
	"node":   {source: fromPush, uid: 1000, port: "port-3000", blocks: tcpCheck},
	"python": {source: fromArchive, uid: 999, port: "port-8000", volume: true, blocks: tcpCheck, started: "Listening at"},
	"supervisord": {
		uid: 33, port: "port-80", blocks: "check \"tcp\" {\n port = \"port-80\"\n every = \"200ms\"\n grace = \"1m\"\n live = false\n}\n",
		started: "supervisord started", reloaded: "received SIGHUP", stopped: "received SIGTERM",
	},
}

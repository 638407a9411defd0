// Command server is the only program of the image "static". It answers each HTTP request with the
// JSON of images.Answer. With -probe it prints one answer and exits.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
)

func main() {
	listen := flag.String("listen", ":9090", "the address; $PORT overrides it")
	probe := flag.Bool("probe", false, "print one answer and exit")
	flag.Parse()
	if *probe {
		text, err := answer()
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(text)
		return
	}
	if port := os.Getenv("PORT"); port != "" {
		*listen = ":" + port
	}
	listener, err := net.Listen("tcp", *listen)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("serving", listener.Addr())
	var counting sync.Mutex
	log.Fatal(http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" {
			return
		}
		counting.Lock()
		defer counting.Unlock()
		text, err := answer()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, text)
	})))
}

// answer counts a hit as one more byte in a file of the volume.
func answer() (string, error) {
	hits, err := os.OpenFile("/data/hits", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return "", err
	}
	defer hits.Close()
	if _, err := hits.WriteString("."); err != nil {
		return "", err
	}
	info, err := hits.Stat()
	if err != nil {
		return "", err
	}
	version, _ := os.ReadFile("/version") // only variants have the file
	text, err := json.Marshal(map[string]any{"uid": os.Getuid(), "hits": info.Size(), "version": string(version), "facts": facts()})
	return string(text), err
}

// facts describes the process. A fact that cannot be read is empty or missing.
func facts() map[string]string {
	groups, _ := os.Getgroups()
	f := map[string]string{"pid": strconv.Itoa(os.Getpid()), "gid": strconv.Itoa(os.Getgid()), "groups": fmt.Sprint(groups), "tmp": "ok"}
	f["cwd"], _ = os.Getwd()
	f["hostname"], _ = os.Hostname()
	if err := os.WriteFile("/tmp/probe", nil, 0o600); err != nil {
		f["tmp"] = err.Error()
	}
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		f["env."+name] = value
	}
	status, _ := os.ReadFile("/proc/self/status")
	for line := range strings.Lines(string(status)) {
		name, value, _ := strings.Cut(line, ":")
		f["status."+name] = strings.TrimSpace(value)
	}
	return f
}

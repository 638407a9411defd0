package source

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestImageNameIsNormalized(t *testing.T) {
	pinned := "@" + digest("")
	for typed, want := range map[string]string{
		"postgres": "postgres:latest", "docker.io/library/postgres:17": "postgres:17", "index.docker.io/me/shop:1": "me/shop:1",
		"registry.example.org:5000/library/shop": "registry.example.org:5000/library/shop:latest", "postgres:17" + pinned: "postgres" + pinned,
		"docker.io/library/a/b": "library/a/b:latest", "docker.io/my.org/shop:1": "index.docker.io/my.org/shop:1",
		"": "", "Shop": "", "a b": "", "shop@sha256:1": "",
	} {
		if got, err := NormalizeImageName(typed); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v, want %q", typed, got, err, want)
		}
	}
}

// serve serves the blobs of f as the repository shop, to the user me with the password secret.
func serve(t *testing.T, f files, tags map[string]object) (host string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ref := r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]
		if d, ok := tags[ref]; ok {
			ref = d["digest"].(string)
		}
		content, ok := f["blobs/"+strings.Replace(ref, ":", "/", 1)]
		switch user, password, _ := r.BasicAuth(); {
		case user != "me" || password != "secret":
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		case ref == "broken":
			w.WriteHeader(http.StatusNotImplemented) // the client does not wait and try again after this one
		case !ok || !strings.HasPrefix(r.URL.Path, "/v2/shop/"):
			w.WriteHeader(http.StatusNotFound)
		default:
			io.WriteString(w, content)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestImagesArePulledFromARegistry(t *testing.T) {
	f := files{}
	tags := map[string]object{"multi": f.multi(), "latest": f.image("a", amd), "s390x": f.image("b", "linux/s390x"), "changed": f.image("c", amd)}
	f[blobName(configOf("c", amd))] += " "
	host := serve(t, f, tags)
	login := func(password string) string {
		return encode(object{"auths": object{host: object{"username": "me", "password": password}}})
	}
	docker := files{".docker/config.json": login("secret")}
	for _, name := range []string{"REGISTRY_AUTH_FILE", "XDG_CONFIG_HOME", "XDG_CACHE_HOME", "PATH"} {
		t.Setenv(name, "")
	}
	for _, c := range []struct {
		name        string
		home        files
		image, want string
	}{
		{"one platform", docker, "shop", onlyA},
		{"an index", docker, "shop:multi", "amd64=amd arm64=arm"},
		{"a digest", docker, "shop:multi@" + tags["latest"]["digest"].(string), onlyA},
		{"podman's login", files{"containers/auth.json": login("secret")}, "shop", onlyA},
		{"podman's login beside a file of docker", files{".docker/config.json": "{}", "containers/auth.json": login("secret")}, "shop", onlyA},
		{"no login", nil, "shop", "!run docker login " + host},
		{"a wrong password", files{".docker/config.json": login("guess")}, "shop", "!run docker login " + host},
		{"a damaged login", files{".docker/config.json": "{"}, "shop", "!config.json"},
		{"a missing helper", files{".docker/config.json": `{"credsStore":"absent"}`}, "shop", "!docker-credential-absent"},
		{"no such tag", docker, "shop:2", "!has no such image"},
		{"no such repository", docker, "db", "!has no such image"},
		{"wrong platform", docker, "shop:s390x", `!it is for "linux/s390x"`},
		{"a changed configuration", docker, "shop:changed", "!" + digest(configOf("c", amd))[:19]},
		{"no name", docker, "Shop", "!is not the name of an image"},
		{"a broken server", docker, "shop:broken", "!cannot be reached"},
	} {
		home := c.home.dir(t)
		t.Setenv("HOME", home)
		t.Setenv("DOCKER_CONFIG", home+"/.docker") // the library looks at HOME only once
		t.Setenv("XDG_RUNTIME_DIR", home)
		src, err := FromRegistry(t.Context(), host+"/"+c.image, both)
		check(t, c.name, src, err, c.want)
		if errors.Is(err, ErrUnreachable) != (c.image == "shop:broken") {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

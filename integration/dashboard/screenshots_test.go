package dashboard

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

var (
	screenshots = flag.String("screenshots", "", "draw the pictures of the dashboard into this directory")
	history     = flag.Duration("history", 3*time.Minute, "how long the mesh runs before the pictures, to fill the charts")
)

const maxPicture = 150_000

func TestScreenshotsOfTheDashboardAreGenerated(t *testing.T) {
	if *screenshots == "" {
		t.Skip("make screenshots asks for it")
	}
	repository := restictest.Quick(t)
	r := rig.New(t, 3)
	for i, h := range r.Hosts {
		h.Flags = []string{"--labels", "zone=" + []string{"cellar", "office", "attic"}[i]}
	}
	r.Start()
	awaitVoters(t, r)
	h1, serve := r.Hosts[0], "exec "+need(t, "/usr/bin/python3")+" -m http.server $PORT_HTTP"
	const http = "port \"http\" {}\ncheck \"http\" {}"
	const routed = http + "\nroute \"shop.test.internal\" {}"
	const backedUp = "port \"pg\" { service = 5432 }\nvolume \"data\" {\nbackup { to = \"offsite\" }\n}"
	const setPassword = `echo "$2" | GANGLION_ADDR=unix:$1 "$0" secret set restic-password`
	if out, err := h1.Run("sh", "-c", setPassword, h1.Binary, h1.Socket(), restictest.Password); err != nil {
		t.Fatal(err, out)
	}
	shop := func(count int, script string) string { return app("shop", count, script, routed) }
	// The copy on h2 takes too much memory once.
	const leaky = `[ $GANGLION_HOST = h2 ] && mkdir $STATE_DIR/leaked && exec /usr/bin/python3 -c "x = b'x' * 90000000; __import__('time').sleep(9999)"; ` +
		"while :; do head -c 1000000 /dev/urandom | sha256sum; sleep 1; done"
	const leak = "reflex \"leak\" {\nwhen = \"app.mem_bytes > 64MiB\"\nfor = \"10s\"\nact = [restart()]\n}"
	apply(h1, fmt.Sprintf("backup_target \"offsite\" {\nrepository = %q\npassword = \"restic-password\"\n}\n", repository)+
		app("search", 4, serve, http)+app("db", 1, "seq 500000 >$STATE_DIR/rows; "+goodScript, backedUp)+
		app("mailer", 3, leaky, leak))
	apply(h1, shop(3, serve), "--set", "store", "--note", "4f1c2aa Show the stock of each item")
	time.Sleep(*history)
	h1.Must("backup", "now", "db")
	apply(h1, shop(3, "echo reading shop.toml; echo 'Error: DATABASE_URL is not set' >&2; exit 1"),
		"--set", "store", "--note", "9be07d3 Read the settings from a file", "--detach")

	b := newBrowser(t)
	b.open(startUI(t, at(h1.Socket()), "--write").url)
	b.await("#troubles", "is held", "reading shop.toml")
	b.await("#apps", " %")
	b.await("#reflexes", "acted on h2")
	r.Hosts[1].CutFrom(r.Hosts[2:])
	b.await("#mesh", "The path between h2 and h3 is cut.")
	b.click("#releases", "store")
	b.await("#releases", "Release 2 failed because of the app shop.", "Return to 1")

	// shoot draws the page from the top of one element to the bottom of another.
	shoot := func(name, from, to string) {
		b.scheme(name)
		run(b, chromedp.EmulateViewport(1180, 930))
		edge := func(selector, side string) int64 {
			return eval[int64](b, fmt.Sprintf("Math.round(scrollY + document.querySelector(%q).getBoundingClientRect().%s)", selector, side))
		}
		top := max(edge(from, "top")-20, 0)
		run(b, chromedp.EmulateViewport(1180, edge(to, "bottom")+20-top))
		eval[bool](b, fmt.Sprintf("scrollTo(0, %d), document.activeElement.blur(), true", top))
		picture := paletted(t, run(b, chromedp.CaptureScreenshot()))
		if len(picture) > maxPicture {
			t.Errorf("the %s picture has %d bytes, want at most %d", name, len(picture), maxPicture)
		}
		if err := os.WriteFile(filepath.Join(*screenshots, "page-"+name+".png"), picture, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	shoot("light", "header", ".views")

	r.Hosts[1].Rejoin()
	b.click("#releases", "Return to 1")
	b.click("#releases", "Yes")
	b.await("#troubles", "All 4 apps are well. Losing")
	apply(h1, shop(4, serve), "--set", "store")
	h1.Must("backup", "now", "db")
	b.click("#hosts", status(t, h1, "db").Copies[0].Host+": What if")
	b.await(".whatif", "would move")
	shoot("dark", "#apps", "#hosts")
}

// paletted returns a PNG with its 256 most frequent colours, at a third of the size.
func paletted(t *testing.T, picture []byte) []byte {
	from, err := png.Decode(bytes.NewReader(picture))
	if err != nil {
		t.Fatal(err)
	}
	box, counts := from.Bounds(), map[color.Color]int{}
	for i := range box.Dx() * box.Dy() {
		counts[from.At(i%box.Dx(), i/box.Dx())]++
	}
	var palette color.Palette
	taken := map[[3]uint32]bool{} // one of each group of similar colours
	for _, c := range slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return cmp.Compare(counts[b], counts[a]) }) {
		r, g, b, _ := c.RGBA()
		if group := [3]uint32{r >> 11, g >> 11, b >> 11}; !taken[group] && len(palette) < 256 {
			palette, taken[group] = append(palette, c), true
		}
	}
	to := image.NewPaletted(box, palette)
	draw.Draw(to, box, from, box.Min, draw.Src)
	var out bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, to); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

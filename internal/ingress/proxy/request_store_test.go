package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func routesOfApps(n int) []Route {
	routes := make([]Route, n)
	for i := range routes {
		routes[i].App = fmt.Sprint("app", i)
	}
	return routes
}

func flood(s *requestStore, n int, r Request) {
	for range n {
		s.add(&r)
	}
}

func TestFloodsDoNotReplaceFailures(t *testing.T) {
	stores := storesFor(routesOfApps(2), nil)
	failures := []Request{{ID: "a", Status: 500}, {ID: "b", Status: StatusClientLeft, Took: time.Minute}, {ID: "c", Status: 200, GRPCStatus: 14}}
	for _, r := range failures {
		stores["app0"].add(&r)
	}
	path := strings.Repeat("x", maxStoredPath)
	for _, r := range []Request{{Status: 200}, {Status: 404}, {Status: StatusClientLeft}, {Status: 200, GRPCStatus: 12}} {
		r.Path = path
		flood(stores["app0"], 2*maxRingBytes/len(path), r)
	}
	flood(stores["app1"], 2*maxStoredBytes/len(path), Request{Status: 500, Path: path})

	kept := ""
	for r := range storesFor(routesOfApps(2048), stores)["app0"].copyRecords().All() {
		kept += r.ID
	}
	want(t, "the failures", kept, "abc")
}

func TestStoresStayWithinTheirBound(t *testing.T) {
	var stores map[string]*requestStore
	path := strings.Repeat("x", maxStoredPath)
	for _, apps := range []int{1, 10, 2048, 9} {
		stores = storesFor(routesOfApps(apps), stores)
		size := 0
		for _, s := range stores {
			for _, status := range []int{200, 404, 500} {
				flood(s, maxStoredBytes/apps/len(path)/2, Request{Status: status, Path: path})
			}
			for i := range s {
				for _, page := range s[i].pages {
					size += cap(page)
				}
			}
		}
		if bound := min(maxStoredBytes, 3*apps*maxRingBytes); size > bound || size < bound*9/10 {
			t.Errorf("%d apps take %d bytes of %d", apps, size, bound)
		}
	}
}

func TestAFullStoreAllocatesNothing(t *testing.T) {
	s, r := storesFor(routesOfApps(1), nil)["app0"], Request{ID: "id", Method: "GET", Path: "/page", Status: 200, Version: "v1"}
	flood(s, maxRingBytes/recordHeadBytes, r)
	want(t, "allocations", testing.AllocsPerRun(3, func() { flood(s, 1000, r) }), 0)
}

// However a ring grows and shrinks, it returns the last requests unchanged and in order.
func TestARingReturnsItsLastRequests(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s requestStore
		var added []Request
		s[failed].setMaxPages(1)
		t.Repeat(map[string]func(*rapid.T){
			"resize": func(t *rapid.T) { s[failed].setMaxPages(rapid.IntRange(1, 5).Draw(t, "pages")) },
			"add": func(t *rapid.T) {
				r := Request{
					Took: time.Duration(rapid.Int64().Draw(t, "took")), Status: rapid.IntRange(500, 999).Draw(t, "status"),
					GRPCStatus: rapid.Uint8().Draw(t, "grpc"), Copy: rapid.IntRange(-1, 1<<20).Draw(t, "copy"), Method: "GET",
					Path: rapid.StringN(0, -1, maxStoredPath).Draw(t, "path"), Version: rapid.StringN(0, -1, maxStoredWord).Draw(t, "version"),
				}
				for range rapid.IntRange(1, 40).Draw(t, "times") {
					r.ID, r.Time = fmt.Sprint(len(added)), time.Unix(int64(len(added)), 1).UTC()
					s.add(&r)
					added = append(added, r)
				}
			},
			"": func(t *rapid.T) {
				got := slices.Collect(s.copyRecords().All())
				if len(got) < min(len(added), 1) || !slices.Equal(got, added[len(added)-len(got):]) {
					t.Fatalf("got %v", got)
				}
			},
		})
	})
}

func FuzzRecords(f *testing.F) {
	s := storesFor(routesOfApps(1), nil)["app0"]
	flood(s, 2, Request{ID: "id", Method: "GET", Path: "/page", Status: 200, Version: "v1"})
	whole := s.copyRecords()
	for n := range len(whole) + 1 {
		f.Add([]byte(whole[:n]))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		size := 0
		for r := range Records(data).All() {
			size += recordHeadBytes + 4 + len(r.ID+r.Method+r.Path+r.Version)
		}
		if size > len(data) {
			t.Errorf("%d bytes give requests of %d", len(data), size)
		}
	})
}

package samples

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestResultOfASlowScrapeIsReturnedToTheNextRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Scrapes
		scrapes := 0
		request := func() (scrapeResult, bool) {
			ctx, cancel := context.WithTimeout(t.Context(), sampleTimeout)
			defer cancel()
			return s.await(ctx, newScrapeKey("web/0", 7, []string{"x"}), func(context.Context) scrapeResult {
				scrapes++
				time.Sleep(3 * time.Second)
				return scrapeResult{found: map[string][]intent.Sample{"x": {{Value: 1}}}}
			})
		}

		if _, ended := request(); ended {
			t.Error("the first request has waited for the scrape")
		}
		time.Sleep(5 * time.Second)
		if got, ended := request(); !ended || len(got.found["x"]) != 1 || scrapes != 1 {
			t.Errorf("the second request has got %+v from %d scrapes", got, scrapes)
		}
	})
}

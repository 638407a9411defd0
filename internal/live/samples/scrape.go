package samples

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

const (
	sampleTimeout = time.Second // time limit for sampling all copies of a host; shorter than askTimeout
	// scrapeTimeout limits one scrape. A scrape that is too slow for the current request continues in the background, and
	// the next request uses its result.
	scrapeTimeout = 10 * time.Second
	maxBody       = 16 << 20 // maximum size of one scraped page, in bytes
	maxLine       = 4 << 10  // maximum length of the line of a wanted series, in bytes
	maxSeries     = 500      // maximum number of series of one metric in one copy
)

// scrapeCopy scrapes the named Prometheus metrics from each of a copy's metrics endpoints. It returns the samples, and an
// error message for each metric that could not be read completely. Both maps are keyed by metric name.
func scrapeCopy(
	ctx context.Context, addrs []string, ports map[string]int, declared map[string]intent.Port, names []string,
) (found map[string][]intent.Sample, failed map[string]string) {
	wanted := wantedMetrics{}
	for _, name := range names {
		wanted[name] = &metricLines{}
	}

	err := errors.New("its version has no port with scrape")
	for _, port := range slices.Sorted(maps.Keys(ports)) {
		path := declared[port].Scrape
		if path == "" {
			continue
		}
		if err = scrapePort(ctx, addrs, ports[port], path, wanted); err != nil {
			err = fmt.Errorf("GET %s: %w", path, err)
			break
		}
	}

	found, failed = map[string][]intent.Sample{}, map[string]string{}
	for name, l := range wanted {
		if err != nil {
			failed[name] = err.Error()
		} else if list, err := l.parse(name); err != nil {
			failed[name] = fmt.Sprintf("metric %s: %v", name, err)
		} else if len(list) > 0 {
			found[name] = list
		}
	}
	return found, failed
}

// scrapePort fetches one Prometheus endpoint and collects the lines of the wanted metrics. It tries the given addresses in
// order until one accepts the connection.
func scrapePort(ctx context.Context, addrs []string, port int, path string, wanted wantedMetrics) (err error) {
	defer func() {
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = fmt.Errorf("port %d: %w", port, op.Err)
		}
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("no complete answer within %s", scrapeTimeout)
		}
	}()

	page := url.URL{Scheme: "http", Host: net.JoinHostPort(addrs[0], strconv.Itoa(port)), Path: path}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, page.String(), http.NoBody)
	if err != nil {
		return err
	}
	req.Header = http.Header{"User-Agent": {"ganglion-scrape"}, "Accept": {"text/plain;version=0.0.4,*/*;q=0.1"}}
	direct := &http.Transport{ // it uses no proxy, and follows no redirect
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10,
		DialContext: func(context.Context, string, string) (conn net.Conn, err error) {
			for _, addr := range addrs {
				var failed error
				if conn, failed = new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(addr, strconv.Itoa(port))); failed == nil {
					return conn, nil
				} else if err == nil {
					err = failed // keep the first error: the last address may fail only because the host has no IPv6
				}
			}
			return nil, err
		},
	}

	resp, err := direct.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", resp.StatusCode)
	}

	body := &io.LimitedReader{R: resp.Body, N: maxBody + 1}
	if err := wanted.readPage(body); body.N > 0 {
		return err
	}
	return fmt.Errorf("the answer is larger than %s", bytesize.Binary(maxBody))
}

// wantedMetrics holds the text lines of the wanted metrics, by name. The parser sees no other line, so that a syntax error
// elsewhere does no harm. Since it sees no TYPE comments, it treats x_sum or x_bucket as plain metrics.
type wantedMetrics map[string]*metricLines

type metricLines struct {
	text  []byte
	count int
	err   error // set if the metric exceeds maxLine or maxSeries
}

// readPage keeps those lines of a page of metrics that belong to a wanted metric.
func (m wantedMetrics) readPage(page io.Reader) error {
	r := bufio.NewReaderSize(page, maxLine)
	for {
		line, err := r.ReadSlice('\n')
		line = bytes.Trim(line, " \t\r\n")
		name := line
		if end := bytes.IndexAny(line, "{ \t"); end >= 0 {
			name = line[:end]
		}
		switch l := m[string(name)]; {
		case l == nil:
		case errors.Is(err, bufio.ErrBufferFull):
			l.err = fmt.Errorf("a line is longer than %s", bytesize.Binary(maxLine))
		case l.count == maxSeries:
			l.err = fmt.Errorf("more than %d series", maxSeries)
		default:
			l.text, l.count = append(append(l.text, line...), '\n'), l.count+1
		}
		for errors.Is(err, bufio.ErrBufferFull) {
			_, err = r.ReadSlice('\n')
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// parse returns the series that have a finite value.
func (l *metricLines) parse(name string) (list []intent.Sample, err error) {
	if l.err != nil {
		return nil, l.err
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(l.text))
	if fault, ok := errors.AsType[expfmt.ParseError](err); ok {
		// Omit the line number. The parser saw only this metric's lines, so the number would not match the app's response.
		return nil, errors.New(clip.Text(fault.Msg))
	}
	for _, m := range families[name].GetMetric() {
		s := intent.Sample{Value: m.GetUntyped().GetValue(), Labels: map[string]string{}}
		for _, label := range m.GetLabel() {
			s.Labels[label.GetName()] = label.GetValue()
		}
		if isFinite(s.Value) {
			list = append(list, s)
		}
	}
	return list, err
}

func isFinite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }

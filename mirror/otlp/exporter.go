// Package otlp exports requests as OpenTelemetry spans, with OTLP/HTTP and its protobuf encoding
// (opentelemetry.io/docs/specs/otlp).
//
// Promises:
//
//   - A request never waits for the collector, and a shutdown waits half a second at most, for one
//     that has worked so far. Requests that cannot be exported are dropped and counted.
//   - Requests that are only sampled never displace slow or failed ones.
//   - A span names no client, and has no error text. Its path has passed [Config.Redact].
//   - After a failure, only an accepted span shows that the collector works.
//   - The configured headers go to the endpoint only, because no redirect is followed.
package otlp

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

const (
	maxQueued = 1024 // the capacity of each queue, in requests
	maxBatch  = 128  // requests in one export

	batchPause  = 200 * time.Millisecond // lets a batch fill
	sendTimeout = 10 * time.Second
	retryFor    = time.Minute // then a batch is dropped
	maxPause    = 30 * time.Second
	flushWait   = 500 * time.Millisecond
)

// Target is a collector, and the way to talk to it.
type Target struct {
	URL string // the result of [ParseEndpoint]
	// OtherURL is tried if the collector does not know URL. It may be empty.
	OtherURL string
	Header   http.Header // may be nil
	Gzip     bool
	Timeout  time.Duration // of one export; default 10 s
}

// Config says where spans go, and what they may contain.
type Config struct {
	Target
	HeaderFile string // has further headers, see [ReadHeader]; read again for each export
	UserAgent  string

	Resource map[string]string // the attributes of this node

	// Redact returns the form of a URL path that may leave the node. It may read from disk.
	Redact func(path string) string

	Transport http.RoundTripper
	Log       *slog.Logger
}

// Exporter queues requests, and sends them while [Exporter.Run] runs. It is safe for concurrent use.
type Exporter struct {
	kept, sampled chan requests.Entry
	dropped       atomic.Int64
	isFailing     atomic.Bool
}

// NewExporter returns an Exporter with empty queues.
func NewExporter() *Exporter {
	return &Exporter{kept: make(chan requests.Entry, maxQueued), sampled: make(chan requests.Entry, maxQueued)}
}

// Add queues a request, or drops it. It implements [requests.Config.Export].
func (x *Exporter) Add(e requests.Entry, isKept bool) {
	queue := x.sampled
	if isKept {
		queue = x.kept
	}

	e.Err = "" // the largest field, which no span has
	select {
	case queue <- e:
	default:
		x.dropped.Add(1)
	}
}

// Dropped returns the number of requests whose spans were lost. x may be nil.
func (x *Exporter) Dropped() int64 {
	if x == nil {
		return 0
	}
	return x.dropped.Load()
}

// IsFailing reports whether the last attempt to reach the collector has failed. x may be nil.
func (x *Exporter) IsFailing() bool { return x != nil && x.isFailing.Load() }

// Run exports until ctx is done, and then flushes the queues.
func (x *Exporter) Run(ctx context.Context, c Config) {
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	context.AfterFunc(ctx, func() {
		if !x.IsFailing() {
			task.Sleep(sending, flushWait)
		}
		cancel()
	})

	s := newSender(x, c)

	s.export(ctx, sending, nil) // shows a wrong setting at the start
	for ctx.Err() == nil {
		var probe <-chan time.Time
		if x.IsFailing() {
			probe = time.After(maxPause)
		}

		var batch []requests.Entry
		select {
		case e := <-x.kept:
			batch = x.fill(e)
		case e := <-x.sampled:
			batch = x.fill(e)
		case <-probe:
		case <-ctx.Done():
			continue
		}

		s.export(ctx, sending, batch)
		if len(batch) < maxBatch {
			task.Sleep(ctx, batchPause)
		}
	}

	for batch := x.fill(); len(batch) > 0 && !x.IsFailing(); batch = x.fill() {
		s.export(ctx, sending, batch)
	}
}

// fill adds queued requests to a batch, the kept ones first.
func (x *Exporter) fill(batch ...requests.Entry) []requests.Entry {
	for _, queue := range []chan requests.Entry{x.kept, x.sampled} {
		for len(batch) < maxBatch && len(queue) > 0 { // only Run receives
			batch = append(batch, <-queue)
		}
	}
	return batch
}

// sender holds the state of [Exporter.Run].
type sender struct {
	*Exporter
	config     Config
	client     *http.Client
	encoder    *encoder
	fileHeader http.Header // the last valid content of the header file
}

func newSender(x *Exporter, c Config) *sender {
	client := &http.Client{
		Transport:     egress.Checked(c.Transport),
		Timeout:       cmp.Or(c.Timeout, sendTimeout),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return &sender{Exporter: x, config: c, client: client, encoder: newEncoder(c)}
}

// export sends a batch, and retries as the protocol prescribes. The end of running stops the retries,
// and the end of sending aborts a request.
func (s *sender) export(running, sending context.Context, batch []requests.Entry) {
	body, err := s.encode(batch)
	if err != nil {
		s.config.Log.Error("spans cannot be encoded", "err", err)
		s.dropped.Add(int64(len(batch)))
		return
	}

	began := time.Now()
	for pause := time.Second; ; pause = min(2*pause, maxPause) {
		err := s.postToEither(sending, body)
		s.report(err)
		if err == nil {
			return
		}
		if rejected, ok := errors.AsType[rejectedError](err); ok {
			s.dropped.Add(int64(min(uint64(rejected), uint64(len(batch))))) // the collector counts spans, and names none
			return
		}

		fault, isTransient := errors.AsType[transientError](err)
		wait := max(pause+rand.N(pause/2), fault.retryAfter) // the jitter keeps the nodes from retrying together
		givesUp := !isTransient || len(batch) == 0 || time.Since(began)+wait > retryFor
		if givesUp || !task.Sleep(running, wait) {
			s.dropped.Add(int64(len(batch)))
			task.Sleep(running, fault.retryAfter) // it also applies to the next batch
			return
		}
	}
}

// encode returns the body of an export. A collector accepts an empty one without asking its pipeline,
// so after a failure, an empty batch gets a span.
func (s *sender) encode(batch []requests.Entry) ([]byte, error) {
	data := s.encoder.encode(batch)
	if len(batch) == 0 && s.IsFailing() {
		data.ResourceSpans[0].ScopeSpans[0].Spans = []*tracepb.Span{testSpan()}
	}

	body, err := proto.Marshal(data)
	if err != nil {
		return nil, err
	}
	if !s.config.Gzip {
		return body, nil
	}

	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write(body) // Close returns the error
	err = w.Close()
	return compressed.Bytes(), err
}

// report logs the beginning and the end of a failure.
func (s *sender) report(err error) {
	wasFailing := s.isFailing.Swap(err != nil)
	switch {
	case err != nil && !wasFailing:
		s.config.Log.Warn("traces cannot be exported to --otlp-endpoint", "err", err)
	case err == nil && wasFailing:
		s.config.Log.Info("traces are exported again")
	}
}

// transientError is a failure after which the protocol allows a retry.
type transientError struct {
	error
	retryAfter time.Duration
}

// rejectedError is the number of spans that a collector has rejected in a successful response.
type rejectedError uint64

func (e rejectedError) Error() string {
	return fmt.Sprintf("the collector has rejected spans (%d); its log says why", uint64(e))
}

var errUnknownPath = errors.New("check the URL's path, which usually ends with /v1/traces")

// postToEither makes one attempt. If only the other URL exists, later attempts begin with that one.
func (s *sender) postToEither(ctx context.Context, body []byte) error {
	c := &s.config
	err := s.post(ctx, c.URL, body)
	if !errors.Is(err, errUnknownPath) || c.OtherURL == "" {
		return err
	}

	err = s.post(ctx, c.OtherURL, body)
	if !errors.Is(err, errUnknownPath) {
		c.URL, c.OtherURL = c.OtherURL, c.URL
	}
	return err
}

func (s *sender) post(ctx context.Context, url string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if h, err := ReadHeader(s.config.HeaderFile); err == nil {
		s.fileHeader = h
	}
	req.Header.Set("User-Agent", s.config.UserAgent)
	maps.Copy(req.Header, s.config.Header)
	maps.Copy(req.Header, s.fileHeader)
	req.Header.Set("Content-Type", "application/x-protobuf")
	if s.config.Gzip {
		req.Header.Set("Content-Encoding", "gzip")
	}

	resp, err := s.client.Do(req)
	if err != nil {
		return transientError{error: explain(errors.Unwrap(err))} // without the URL, whose query may be secret
	}
	defer resp.Body.Close()
	if err := checkResponse(resp); err != nil {
		return err
	}

	const maxResponse = 64 << 10
	response, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponse)) // after a success, a retry would duplicate spans
	if rejected := rejectedSpans(response); rejected > 0 {
		return rejectedError(rejected)
	}
	return nil
}

const portAdvice = "name the collector's port for OTLP/HTTP, usually 4318"

// explain adds advice to the error of a request that got no response.
func explain(err error) error {
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return fmt.Errorf("%w; %s", err, egress.CertificateAdvice(err))
	case egress.Of(err) != nil:
		return err
	}
	return fmt.Errorf("%w; check the collector, and %s", err, portAdvice)
}

// checkResponse quotes nothing from the response, because a collector may repeat a secret header.
func checkResponse(resp *http.Response) error {
	status := resp.StatusCode
	err := fmt.Errorf("the collector responds with %d %s", status, http.StatusText(status))

	switch status {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return transientError{err, retry.ParseRetryAfter(resp.Header.Get("Retry-After"), time.Now())}
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("%w; check the credential in --otlp-header-file", err)
	case http.StatusNotFound, http.StatusMethodNotAllowed:
		return fmt.Errorf("%w; %w, and %s", err, errUnknownPath, portAdvice)
	}

	switch {
	case status/100 != 2:
		return fmt.Errorf("%w; see the collector's log, check the URL's scheme, and %s", err, portAdvice)
	case strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html"):
		return errors.New("the endpoint responds with a web page; " + portAdvice)
	}
	return nil
}

// rejectedSpans returns partial_success.rejected_spans of an ExportTraceServiceResponse. Both fields
// have the number 1. The package with that type would link gRPC.
func rejectedSpans(response []byte) uint64 {
	partialSuccess, _ := protowire.ConsumeBytes(firstField(response, protowire.BytesType))
	rejected, _ := protowire.ConsumeVarint(firstField(partialSuccess, protowire.VarintType))
	return rejected
}

// firstField returns a message from the value of field number 1 on, or nil.
func firstField(message []byte, want protowire.Type) []byte {
	for {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil
		}
		if number == 1 && kind == want {
			return message[protowire.SizeTag(1):]
		}
		message = message[size:]
	}
}

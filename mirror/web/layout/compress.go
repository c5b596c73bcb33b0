package layout

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
)

const (
	minCompressed = 1 << 10 // bytes; a smaller response fits into one packet anyway
	gzipLevel     = 4

	// maxCompressors bounds the memory for compression. A compressor takes about 1 MB until the
	// client has read the page. Further responses are sent uncompressed, so a slow client delays no
	// other.
	maxCompressors = 16
)

// compressedTypes omits event streams, and files from modules. Their Content-Length is how a client
// detects a truncated file.
var compressedTypes = []string{"text/html", "text/css", "text/javascript", "application/json"}

var gzipWriters = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzipLevel) // fails only for an invalid level
	return z
}}

// CompressingHandler is like [Site.Handler], but compresses pages, style sheets, scripts and JSON
// for clients that accept gzip.
//
// It must not serve a page that shows a secret. An attacker who can add text to such a page could
// learn the secret from the compressed lengths (the BREACH attack).
func (s *Site) CompressingHandler(serve func(http.ResponseWriter, *http.Request) error) http.Handler {
	h := s.Handler(serve)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Add("Vary", "Accept-Encoding")
		if r.Method == http.MethodHead || !acceptsGzip(r) {
			h.ServeHTTP(w, r)
			return
		}

		c := &compressingWriter{ResponseWriter: w, request: r, slots: s.compressors}
		defer c.release()
		h.ServeHTTP(c, r)
		if c.gzip != nil {
			_ = c.gzip.Close() // an error only means that the client has disconnected
		}
	})
}

// acceptsGzip reports whether Accept-Encoding names gzip, with a weight above 0 (RFC 9110, 12.5.3).
func acceptsGzip(r *http.Request) bool {
	list := strings.ToLower(strings.Join(r.Header.Values("Accept-Encoding"), ","))
	for item := range strings.SplitSeq(list, ",") {
		coding, parameter, hasWeight := strings.Cut(item, ";")
		if strings.TrimSpace(coding) == "gzip" {
			weight, _ := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64)
			return !hasWeight || weight > 0
		}
	}
	return false
}

// compressingWriter decides from a response's headers whether to compress its body.
type compressingWriter struct {
	http.ResponseWriter
	request *http.Request
	slots   *Slots

	hasStarted bool
	gzip       *gzip.Writer // nil unless the body is compressed
	freeSlot   func()
}

func (c *compressingWriter) WriteHeader(status int) {
	if !c.hasStarted && isWorthCompressing(c.Header()) {
		c.compress()
	}
	c.hasStarted = true
	c.ResponseWriter.WriteHeader(status)
}

func isWorthCompressing(h http.Header) bool {
	if length, err := strconv.Atoi(h.Get("Content-Length")); err == nil && length < minCompressed {
		return false
	}
	mediaType, _, _ := strings.Cut(h.Get("Content-Type"), ";")
	return slices.Contains(compressedTypes, mediaType)
}

// compress starts a compressed body, unless all compressors are in use.
func (c *compressingWriter) compress() {
	free, err := c.slots.Take(c.request)
	if err != nil {
		return
	}

	c.freeSlot = free
	c.gzip = gzipWriters.Get().(*gzip.Writer)
	c.gzip.Reset(c.ResponseWriter)
	c.Header().Set("Content-Encoding", "gzip")
	c.Header().Del("Content-Length")
}

func (c *compressingWriter) Write(b []byte) (int, error) {
	if !c.hasStarted {
		c.WriteHeader(http.StatusOK)
	}
	if c.gzip == nil {
		return c.ResponseWriter.Write(b)
	}
	return c.gzip.Write(b)
}

// Unwrap gives [http.ResponseController] access to the underlying writer.
func (c *compressingWriter) Unwrap() http.ResponseWriter { return c.ResponseWriter }

func (c *compressingWriter) release() {
	if c.gzip != nil {
		c.gzip.Reset(nil) // the pool must not keep the connection
		gzipWriters.Put(c.gzip)
		c.freeSlot()
	}
}

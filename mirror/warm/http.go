package warm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/warm/modlist"
)

// Path is the URL path of [Handler] on the client port.
const Path = "/warm"

const (
	maxBody     = 8 << 20
	maxLines    = 200_000
	maxCalls    = 16 // maximum number of concurrent requests per node
	bodyTimeout = time.Minute
	callTimeout = 15 * time.Minute
)

// Handler serves "POST /warm?platform=linux/amd64". The request body is any file that package
// modlist can parse. The response is sent after all the listed versions have been processed, with
// status 200 if everything is stored and 422 otherwise. It contains the [Report], as JSON if the
// client accepts that.
type Handler struct {
	// Get returns the requested content on behalf of the caller; see [mirror.Mirror.Get]. Unlike
	// the mirror's Open method, it also handles @latest, version queries and cached-only requests.
	Get func(ctx context.Context, caller *http.Request, req artifact.Request) (*mirror.Content, error)
	// May returns an error if the client is not allowed to access the module. See mirror.Access.
	May func(r *http.Request, modulePath string) error
	// Refused, if not nil, records a refused request in the ledger. See mirror.Ledger.
	Refused   func(r *http.Request, err error, at time.Time)
	SendError func(w http.ResponseWriter, r *http.Request, err error)

	calls   atomic.Int32
	memory  atomic.Int64 // estimated memory use of all running requests, in bytes
	parsing sync.Mutex   // serializes parsing, which needs several times the body's size in memory
}

// noModule is passed to Handler.May to check only the client's login.
const noModule = ""

// crossOrigin refuses cross-site requests, to which a browser would add its user's login.
var crossOrigin = http.NewCrossOriginProtection()

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Not every ResponseWriter supports deadlines, so errors from setting them are ignored.
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Now().Add(bodyTimeout))

	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "POST a go.sum, a go.mod or a list of versions", http.StatusMethodNotAllowed)
		return
	}

	memory := &memoryAccount{nodeUsed: &h.memory}
	defer memory.release() // deferred, because the report stays in memory until it is sent
	report, err := h.warm(rc, r, memory)
	if err != nil {
		h.SendError(w, r, err)
		return
	}

	status := http.StatusOK
	if len(report.Problems) > 0 {
		status = http.StatusUnprocessableEntity // a load balancer would take a 5xx for a node failure
	}
	contentType, write := "text/plain; charset=utf-8", report.Print
	if strings.Contains(r.Header.Get("Accept"), "application/json") {
		contentType = "application/json"
		write = func(w io.Writer) error { return json.NewEncoder(w).Encode(report) }
	}

	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = write(w) // the client may be gone
}

func (h *Handler) warm(rc *http.ResponseController, r *http.Request, memory *memoryAccount) (Report, error) {
	if err := crossOrigin.Check(r); err != nil {
		return Report{}, fmt.Errorf("%v: %w", err, artifact.ErrPolicy)
	}
	if err := h.May(r, noModule); err != nil {
		return Report{}, err
	}

	defer h.calls.Add(-1)
	if h.calls.Add(1) > maxCalls {
		return Report{}, fmt.Errorf("%d other calls of %s are running: %w", maxCalls, Path, artifact.ErrUnavailable)
	}

	config, err := h.parseRequest(r, memory)
	if err != nil {
		memory.release()
		// Drain the body. A client that is still sending would otherwise miss the error response.
		_, _ = io.CopyN(io.Discard, r.Body, maxBody)
		if !errors.Is(err, artifact.ErrBadRequest) && !errors.Is(err, errBusy) {
			err = fmt.Errorf("%v: %w", err, artifact.ErrBadRequest)
		}
		return Report{}, err
	}
	_ = rc.SetReadDeadline(time.Time{}) // an expired deadline would cancel the request

	config.Source = localSource{handler: h, caller: r}
	ctx, cancel := context.WithTimeoutCause(r.Context(), callTimeout, &task.BudgetError{Budget: callTimeout})
	defer cancel()
	report, err := Run(ctx, config)

	// Check the login again: it may have been revoked, and the report can name private modules.
	if accessErr := h.May(r, noModule); accessErr != nil {
		return Report{}, accessErr
	}

	if err == errTooManyVersions {
		err = fmt.Errorf("%w: %w", err, artifact.ErrBadRequest)
	}
	return report, err
}

func (h *Handler) parseRequest(r *http.Request, memory *memoryAccount) (c Config, err error) {
	c = Config{List: &modlist.List{}, Platforms: []string{"linux-amd64"}, Jobs: DefaultJobs, memory: memory}
	if values := r.URL.Query()["platform"]; values != nil {
		if c.Platforms, err = ParsePlatforms(values); err != nil {
			return c, err
		}
	}

	metered := &meteredBody{body: io.LimitReader(r.Body, maxBody+1), account: memory}
	body, err := io.ReadAll(metered)
	if err != nil {
		return c, err
	}
	if len(body) == 0 || len(body) > maxBody {
		return c, fmt.Errorf("send a go.sum, a go.mod or a list of up to %d MiB as the body (curl --data-binary)", maxBody>>20)
	}

	h.parsing.Lock()
	defer h.parsing.Unlock()
	if err := memory.charge(metered.lines * lineCost); err != nil {
		return c, err
	}
	return c, c.List.Parse("body", body)
}

// Package webhook fetches a private module version when its tag is pushed. Every push also
// invalidates the cached lookups for its repository.
//
// It reads the push events of GitHub, Gitea, GitLab, Bitbucket Cloud and Bitbucket Data Center. An
// event must prove that its sender knows one of the configured secrets, in one of these ways:
//
//	X-Hub-Signature-256: sha256=<HMAC of the body>  also as X-Hub-Signature
//	X-Gitlab-Token: <the secret>
//	Webhook-Signature: v1,<HMAC of ID.TIME.BODY>    GitLab's signing token (standardwebhooks.com)
//
// An event only identifies a version; the content always comes from the module's configured source.
// Modules that are not private are ignored, so their names never leak to another host. The handler
// responds before it fetches, because git hosts time out after a few seconds. Queued tags are lost
// on restart. They are then fetched on first request, as they would be without a webhook.
package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/semaphore"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
)

const (
	maxBody   = 4 << 20
	maxBodies = 32 << 20 // total bytes buffered for all requests, which are read before authentication
	// The first smallBody bytes of each request do not count toward maxBodies, so that large events
	// cannot block small ones.
	smallBody   = 32 << 10
	maxWaiting  = 1024 // maximum number of tags waiting to be fetched
	bodyTimeout = 10 * time.Second
)

// fetchDelays lists how long to wait before each fetch attempt. The longer delays ride out short
// outages.
var fetchDelays = []time.Duration{5 * time.Second, 65 * time.Second, 5 * time.Minute}

// Mirror fetches private versions. See [modmirror/mirror/fetch.Importer].
type Mirror interface {
	IsServed(modulePath string) bool
	// Pushed invalidates the cached lookups for the repository whose module path is root.
	Pushed(ctx context.Context, root string)
	FetchTag(ctx context.Context, mv module.Version) error
}

// Handler is the HTTP handler for push events.
type Handler struct {
	mirror     Mirror
	secretFile string
	log        *slog.Logger
	bodyBudget *semaphore.Weighted
	ctx        context.Context // cancelled by Close
	stop       context.CancelFunc
	fetches    sync.WaitGroup
	parsing    sync.Mutex // serializes parsing, which needs several times the event's size in memory

	mu      sync.Mutex // guards waiting, and keeps fetches.Go from racing with Close
	waiting map[module.Version]bool
}

// Open returns a Handler. The secret file is read again for each event. If secretFile is empty, the
// Handler rejects all events.
func Open(m Mirror, secretFile string, log *slog.Logger) (*Handler, error) {
	if secretFile != "" {
		if _, err := readSecrets(secretFile); err != nil {
			return nil, err
		}
	}

	h := &Handler{
		mirror:     m,
		secretFile: secretFile,
		log:        log,
		bodyBudget: semaphore.NewWeighted(maxBodies),
		waiting:    map[module.Version]bool{},
	}
	h.ctx, h.stop = context.WithCancel(context.Background())
	return h, nil
}

// Close cancels all pending fetches and waits for their goroutines to exit.
func (h *Handler) Close() {
	h.mu.Lock()
	h.stop()
	h.mu.Unlock()
	h.fetches.Wait()
}

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Not every ResponseWriter supports deadlines, so errors from setting them are ignored.
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Now().Add(bodyTimeout))

	status, text := h.handleEvent(r)
	w.Header().Set("Allow", http.MethodPost)
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, text, status) // plain text, which git hosts show in their list of deliveries
}

func (h *Handler) handleEvent(r *http.Request) (status int, text string) {
	switch {
	case r.Method != http.MethodPost:
		return http.StatusMethodNotAllowed, "POST the push event of a git host"
	case h.secretFile == "":
		return http.StatusForbidden, "webhooks are off; start the mirror with --webhook-secret-file"
	case r.ContentLength > maxBody:
		return http.StatusRequestEntityTooLarge, fmt.Sprintf("the event is larger than %d MiB", maxBody>>20)
	}

	counted := &countedBody{body: http.MaxBytesReader(nil, r.Body, maxBody), budget: h.bodyBudget}
	defer counted.release()
	body, err := io.ReadAll(counted)
	if errors.Is(err, errBusy) {
		return http.StatusServiceUnavailable, err.Error()
	}
	if err != nil {
		return http.StatusBadRequest, "the event is truncated or too large"
	}

	secrets, err := readSecrets(h.secretFile)
	if err != nil {
		h.log.Error("cannot read the secret of webhooks", "err", err)
		return http.StatusServiceUnavailable, "the mirror cannot read its secret; see its log"
	}
	if err := authenticate(r.Header, body, secrets, time.Now()); err != nil {
		return http.StatusForbidden, err.Error()
	}

	h.parsing.Lock()
	root, tags, err := parseEvent(body, r.URL.Query().Get("module"))
	h.parsing.Unlock()
	if err != nil {
		return http.StatusBadRequest, printable.Text(err.Error())
	}

	if root != "" && h.mirror.IsServed(root) {
		h.mirror.Pushed(r.Context(), root)
	}
	return h.scheduleTags(root, tags)
}

var errBusy = errors.New("too many large events at a time; send it again")

// countedBody charges a request body to a shared memory budget as the bytes arrive. It ignores
// Content-Length, because any sender could exhaust the budget by declaring a large one.
type countedBody struct {
	body          io.Reader
	budget        *semaphore.Weighted
	read, charged int64
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.read += int64(n)
	if more := b.read - smallBody - b.charged; more > 0 {
		if !b.budget.TryAcquire(more) {
			return n, errBusy
		}
		b.charged += more
	}
	return n, err
}

func (b *countedBody) release() { b.budget.Release(b.charged) }

// scheduleTags schedules fetches for the pushed tags. The root argument is the module path of the
// repository. An event with nothing to fetch still gets a 200, because git hosts disable webhooks
// that fail.
func (h *Handler) scheduleTags(root string, tags []string) (status int, text string) {
	isPublic := func(mv module.Version) bool { return !h.mirror.IsServed(mv.Path) }

	status = http.StatusOK
	var lines []string
	for _, tag := range tags {
		all := versionsOf(root, tag)
		if len(all) == 0 { // not a version tag
			continue
		}
		private := slices.DeleteFunc(slices.Clone(all), isPublic)

		switch {
		case len(private) == 0:
			lines = append(lines, fmt.Sprintf(
				"ignored: %s is not a private module of this mirror; if it has another path, add ?module=PATH to the URL",
				all[0].Path))
		case !h.schedule(private):
			return http.StatusServiceUnavailable, "too many tags are waiting, or the node is stopping; send the event again"
		default:
			status = http.StatusAccepted
			lines = append(lines, "fetching "+private[0].String())
		}
	}
	return status, cmp.Or(strings.Join(lines, "\n"), "nothing to fetch: the event has no new version tag")
}

// schedule fetches a tag in the background, unless that fetch is already pending. The candidates
// are the module versions that the tag may denote. schedule returns false if too many tags are
// waiting or h is closed.
func (h *Handler) schedule(candidates []module.Version) bool {
	mv := candidates[0]
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.waiting[mv] {
		return true
	}
	if len(h.waiting) >= maxWaiting || h.ctx.Err() != nil {
		return false
	}

	h.waiting[mv] = true
	h.fetches.Go(func() {
		if err := h.fetch(candidates); err != nil && h.ctx.Err() == nil {
			h.log.Warn("cannot fetch a pushed tag", "module", mv.Path, "version", mv.Version, "err", err)
		}

		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.waiting, mv)
	})
	return true
}

// fetch fetches the first of the candidates that exists, retrying according to fetchDelays.
func (h *Handler) fetch(candidates []module.Version) (err error) {
	for _, delay := range fetchDelays {
		if !task.Sleep(h.ctx, delay) {
			return h.ctx.Err()
		}

		for _, mv := range candidates {
			err = h.mirror.FetchTag(h.ctx, mv)
			if !artifact.IsAbsent(err) {
				break
			}
		}
		if err == nil || errors.Is(err, artifact.ErrPolicy) {
			break
		}
	}
	return err
}

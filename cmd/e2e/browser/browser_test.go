//go:build browser

package browser

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"modmirror/mirror/mirrortest/poll"
)

// browser is a headless Chromium. Any complaint in a page's console fails the test.
type browser struct {
	t   *testing.T
	ctx context.Context

	mu    sync.Mutex
	fault []string // guarded by mu; complaints from the consoles
	fine  []string // guarded by mu; substrings of tolerated complaints
}

// browserPath returns the path of Chromium. If there is none, it tells how to install one.
func browserPath(t *testing.T) string {
	t.Helper()
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Fatal("there is no Chromium on this machine; on Debian: apt-get install chromium")
	return ""
}

// newBrowser starts a browser with its own profile, and kills it when the test ends.
func newBrowser(t *testing.T) *browser {
	t.Helper()
	// With its own profile directory, chromedp ends the child processes before it removes the files.
	opts := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(browserPath(t)), chromedp.DisableGPU,
		chromedp.Flag("disable-dev-shm-usage", true), chromedp.Flag("no-proxy-server", true))
	if os.Getuid() == 0 { // Chromium's sandbox does not run as root
		opts = append(opts, chromedp.NoSandbox)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	ctx, cancelProcess := chromedp.NewExecAllocator(ctx, opts...)
	t.Cleanup(cancelProcess) // it kills the process that it started, and waits for it
	ctx, cancelTab := chromedp.NewContext(ctx, chromedp.WithErrorf(func(string, ...any) {}))
	t.Cleanup(cancelTab)
	b := &browser{t: t, ctx: ctx}
	if err := chromedp.Listen(ctx, b.hear); err != nil { // also starts the browser
		t.Fatalf("start Chromium: %v", err)
	}
	call(b, log.Enable, cdp.Empty{})
	t.Cleanup(b.quiet)
	return b
}

// hear records a page's complaints: script errors, CSP violations and failed loads.
func (b *browser) hear(event any) {
	text := ""
	switch e := event.(type) {
	case *log.EventEntryAdded:
		text = fmt.Sprintf("%s: %s %s", e.Entry.Source, e.Entry.Text, e.Entry.URL)
	case *runtime.EventExceptionThrown:
		text = e.ExceptionDetails.Text
		if x := e.ExceptionDetails.Exception; x != nil {
			text += ": " + x.Description
		}
	case *runtime.EventConsoleAPICalled:
		text = fmt.Sprintf("console: %v", e.Args)
	default:
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fault = append(b.fault, text)
}

// may tolerates a complaint that the test itself causes.
func (b *browser) may(part string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fine = append(b.fine, part)
}

// quiet fails the test if a page complained.
func (b *browser) quiet() {
	b.mu.Lock()
	defer b.mu.Unlock()
next:
	for _, text := range b.fault {
		for _, part := range b.fine {
			if strings.Contains(text, part) {
				continue next
			}
		}
		b.t.Errorf("the page complains: %s", text)
	}
}

// call gives the browser a command.
func call[P, R any](b *browser, cmd cdp.Command[P, R], params P) R {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patient)
	defer cancel()
	r, err := chromedp.Call(ctx, cmd, params)
	if err != nil {
		b.t.Fatalf("browser: %s: %v", cmd.Method, err)
	}
	return r
}

// act runs an action.
func act[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patient)
	defer cancel()
	v, err := chromedp.Run(ctx, action)
	if err != nil {
		b.t.Fatalf("browser: %v", err)
	}
	return v
}

// patient is the timeout of each browser action.
const patient = 30 * time.Second

// eval returns the value of a JavaScript expression.
func eval[T any](b *browser, expression string) T {
	b.t.Helper()
	return act(b, chromedp.Evaluate[T](expression))
}

// screen sets the window's size and colour scheme.
func (b *browser) screen(width, height int64, scheme string) {
	b.t.Helper()
	call(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: height, DeviceScaleFactor: 1, Mobile: width < 600})
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
}

// open loads a page.
func (b *browser) open(url string) {
	b.t.Helper()
	act(b, chromedp.Navigate(url))
}

// text returns the rendered text of an element.
func (b *browser) text(selector string) (s string) {
	b.t.Helper()
	return eval[string](b, fmt.Sprintf("(document.querySelector(%q) || {innerText: '(no element)'}).innerText", selector))
}

// waitFor polls until an expression is true. It ignores errors, because evaluation fails while the
// browser changes pages.
func (b *browser) waitFor(what, expression string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patient)
	defer cancel()

	isTrue := chromedp.Evaluate[bool]("(async () => Boolean(await ("+expression+")))()", chromedp.EvalAwaitPromise)
	var done bool
	var err error
	poll.WaitWithin(b.t, patient, what, func() bool {
		done, err = chromedp.Run(ctx, isTrue)
		return err == nil && done
	}, func() string { return fmt.Sprintf("last error: %v; the page is\n%s", err, b.text("body")) })
}

// shot saves a screenshot of the whole page in the directory MODMIRROR_SHOTS.
func (b *browser) shot(name string) {
	b.t.Helper()
	dir := os.Getenv("MODMIRROR_SHOTS")
	if dir == "" {
		return
	}
	if err := os.WriteFile(filepath.Join(dir, name+".png"), act(b, chromedp.FullScreenshot(100)), 0o600); err != nil {
		b.t.Fatal(err)
	}
}

// fits fails the test if the page is wider than the window.
func (b *browser) fits(what string) {
	b.t.Helper()
	if w := eval[[]int](b, "[document.documentElement.scrollWidth, document.documentElement.clientWidth]"); w[0] > w[1] {
		b.t.Errorf("%s: the page is %d wide in a window of %d: %s", what, w[0], w[1], eval[string](b, `[...document.querySelectorAll("body *")].filter(e =>
			e.getBoundingClientRect().right > document.documentElement.clientWidth + 1).map(e => e.tagName + "." + e.className).slice(0, 5).join(" ")`))
	}
}

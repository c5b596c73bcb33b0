//go:build signin

package signin

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/browser/axe"
	"modmirror/mirror/mirrortest/poll"
)

// patience bounds each step, on a busy machine.
const patience = 2 * time.Minute

// browser is a headless Chromium with one tab.
type browser struct {
	t   *testing.T
	ctx context.Context
}

func newBrowser(t *testing.T) *browser {
	// With its own profile directory, chromedp ends the child processes before it removes the files.
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.DisableGPU,
		chromedp.Flag("disable-dev-shm-usage", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("ignore-certificate-errors", true), chromedp.WSURLReadTimeout(patience))
	if os.Getuid() == 0 { // Chromium's sandbox does not run as root
		options = append(options, chromedp.NoSandbox)
	}
	ctx, stop := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), options...)
	t.Cleanup(stop)
	ctx, closeTab := chromedp.NewContext(ctx, chromedp.WithErrorf(func(string, ...any) {}))
	t.Cleanup(closeTab)
	if err := chromedp.Listen(ctx, func(any) {}); err != nil { // starts the browser
		t.Fatalf("start Chromium: %v", err)
	}
	return &browser{t, ctx}
}

// newTab opens another tab, which shares the cookies of b.
func (b *browser) newTab() *browser {
	ctx, closeTab := chromedp.NewContext(b.ctx)
	b.t.Cleanup(closeTab)
	if err := chromedp.Listen(ctx, func(any) {}); err != nil { // opens the tab
		b.t.Fatalf("open a tab: %v", err)
	}
	return &browser{b.t, ctx}
}

func try[T any](b *browser, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	return chromedp.Run(ctx, action)
}

func act[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	v, err := try(b, action)
	if err != nil {
		b.t.Fatalf("browser: %v", err)
	}
	return v
}

func (b *browser) open(url string) {
	b.t.Helper()
	act(b, chromedp.Navigate(url))
}

// waitFor repeats a script until it is true. Scripts fail while the browser changes pages.
func (b *browser) waitFor(script string) {
	b.t.Helper()
	if !poll.WaitUntil(patience, func() bool {
		done, err := try(b, chromedp.Evaluate[bool](`document.readyState == "complete" && Boolean(`+script+")"))
		return err == nil && done
	}) {
		b.t.Fatalf("never true: %s\nthe page is %s", script, act(b, chromedp.Evaluate[string](`location + "\n" + document.body.innerText`)))
	}
}

// waitText waits until the page has a text.
func (b *browser) waitText(text string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// click clicks the link or button in the page's content whose text begins with label.
func (b *browser) click(label string) {
	b.t.Helper()
	find := fmt.Sprintf(`[...document.querySelectorAll("main a, main button")].find(e => e.innerText.startsWith(%q))`, label)
	b.waitFor(find)
	act(b, chromedp.Evaluate[bool]("setTimeout(() => "+find+".click()), true"))
}

func (b *browser) fill(field, value string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf(`document.querySelector("main [name=%s]:not(button)").value = %q`, field, value))
}

// look checks that the page is accessible, on a desktop and on a phone.
func (b *browser) look(name string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	axe.Check(ctx, b.t, name)
}

//go:build browser || signin

// Package axe checks a page in Chromium with axe-core's rules for WCAG 2.2, levels A and AA.
// "make browser" and "make signin" install axe-core, and name its script in AXE_CORE.
package axe

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// Colours do not depend on the width, so two screens cover both schemes and both layouts.
// WCAG requires that a page fits into 320 pixels.
var screens = []struct {
	width  int64
	scheme string
}{{320, "dark"}, {1280, "light"}}

// violationsJS waits until the page has adapted to its window, and returns its faults. The content
// of a module's own Markdown files is exempt. Preloading would violate the page's CSP.
const violationsJS = `(async () => {
	await new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
	const { violations } = await axe.run({ exclude: ["div.prose"] }, {
		runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"], resultTypes: ["violations"], preload: false,
	});
	const faults = violations.map(({ id, nodes }) =>
		id + " (" + nodes.length + "), first at " + nodes[0].html + "\n" + nodes[0].failureSummary);

	const { scrollWidth, clientWidth } = document.documentElement;
	if (scrollWidth > clientWidth) faults.push("the page is " + scrollWidth + " pixels wide");
	return faults;
})()`

// Check fails the test if the open page breaks a rule on a dark phone or on a light desktop, which
// it leaves selected. It saves screenshots in the directory MODMIRROR_SHOTS, if that is set.
func Check(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("check the page %s: %v", name, err)
		}
	}

	script, err := os.ReadFile(os.Getenv("AXE_CORE"))
	if err != nil {
		t.Fatalf("AXE_CORE must name axe.min.js; run make browser or make signin: %v", err)
	}
	must(chromedp.Run(ctx, chromedp.Evaluate[bool](string(script)+"\n;true")))

	for _, s := range screens {
		must(chromedp.Call(ctx, emulation.SetDeviceMetricsOverride,
			emulation.SetDeviceMetricsOverrideParams{Width: s.width, Height: 900, DeviceScaleFactor: 1}))
		must(chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: s.scheme}}}))

		faults, err := chromedp.Run(ctx, chromedp.Evaluate[[]string](violationsJS, chromedp.EvalAwaitPromise))
		must(faults, err)
		for _, fault := range faults {
			t.Errorf("%s, %s at %d pixels: %s", name, s.scheme, s.width, fault)
		}

		if dir := os.Getenv("MODMIRROR_SHOTS"); dir != "" {
			picture, err := chromedp.Run(ctx, chromedp.FullScreenshot(100))
			must(picture, err)
			must(nil, os.WriteFile(filepath.Join(dir, name+"-"+s.scheme+".png"), picture, 0o600))
		}
	}
}

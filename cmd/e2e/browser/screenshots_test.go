//go:build browser

package browser

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

var screenshots = flag.Bool("screenshots", false, "rewrite the pictures in docs/images")

const billingPath = "git.example.com/shop/billing"

// billingPolicy refuses one version, so that the picture has a mark of the policy.
const billingPolicy = `contact: platform@example.com
rules:
  - {deny: ` + billingPath + `, versions: v1.3.0, reason: rounds the tax twice}
`

// billing returns a version of the module in the pictures, with more code in its one Go file.
func billing(version, imports, code string) string {
	return strings.ReplaceAll(billingPath+"@"+version+`
-- go.mod --
module `+billingPath+`

go 1.22
-- README.md --
# billing

Creates invoices, and sends them to the payment service.

~~~go
invoice := billing.New("order-1042")
invoice.Add("Coffee beans, 1 kg", 2, 1850)
fmt.Println(invoice.Total())
~~~

Amounts are in cents. An invoice is safe for use by one goroutine.
-- invoice.go --
// Package billing creates invoices.
package billing
`+imports+`
// Invoice is the bill for one order.
type Invoice struct {
	order string
	total int
}

// New returns an empty invoice.
func New(order string) *Invoice { return &Invoice{order: order} }

// Add adds an item.
func (i *Invoice) Add(name string, count, cents int) { i.total += count * cents }

// Total returns the sum in cents.
func (i *Invoice) Total() int { return i.total }
`+code, "~~~", "```")
}

const printInvoice = `
// Print sends the invoice to the default printer.
func (i *Invoice) Print() error {
	return exec.Command("lp", i.order+".pdf").Run()
}
`

// The pages in the manual's pictures show what their captions say. "make screenshots" saves them.
func TestBrowserScreenshots(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.PrivateFlag(fmt.Sprintf("{match: git.example.com, upstream: %q}", s.Vault.URL())))
	token := s.AddReadToken("developer", "git.example.com")
	archives := []string{billing("v1.4.0", "\nimport \"os/exec\"\n", printInvoice)}
	for _, version := range []string{"v1.2.0", "v1.3.0", "v1.3.1"} {
		archives = append(archives, billing(version, "", ""))
	}
	for _, archive := range archives {
		m := s.Vault.Add(archive)
		for k := artifact.Info; k <= artifact.Zip; k++ {
			s.WantStatus(harness.CompanyLogin(p, token), harness.ArtifactPath(m, k), http.StatusOK)
		}
	}
	s.MustRun("policy", "apply", s.Write("policy.yaml", billingPolicy), "--data-dir", s.Data)

	b := newBrowser(t)
	b.screen(1100, 700, "light")
	b.open(p.URL + "/" + billingPath)
	act(b, chromedp.SendKeys(`[name="token"]`, token+"\r"))
	b.waitText("Package billing creates invoices.")

	b.open(p.URL + "/modules/" + billingPath)
	b.says("#main", "v1.4.0", "verified", "refused", "Amounts are in cents")
	b.picture("module.png")

	b.open(p.URL + "/diff/" + billingPath + "?from=v1.3.1&to=v1.4.0")
	b.says("#main", "os/exec", "Print")
	b.screen(1100, 640, "light")
	b.picture("changes.png")

	b.pictureDashboard()
}

// picture takes a screenshot of the window. With -screenshots, it saves it in docs/images.
func (b *browser) picture(name string) {
	b.t.Helper()
	shot, err := png.Decode(bytes.NewReader(act(b, chromedp.CaptureScreenshot())))
	if err != nil {
		b.t.Fatal(err)
	}
	var small bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&small, withPalette(shot)); err != nil {
		b.t.Fatal(err)
	}
	if !*screenshots {
		return
	}
	if err := os.WriteFile(harness.Path("docs", "images", name), small.Bytes(), 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// withPalette reduces a picture to 256 frequent colours, which makes its file smaller.
func withPalette(from image.Image) image.Image {
	count, box := map[color.RGBA]int{}, from.Bounds()
	for y := box.Min.Y; y < box.Max.Y; y++ {
		for x := box.Min.X; x < box.Max.X; x++ {
			count[color.RGBAModel.Convert(from.At(x, y)).(color.RGBA)]++
		}
	}
	colours := slices.SortedFunc(maps.Keys(count), func(a, b color.RGBA) int {
		return cmp.Or(count[b]-count[a], cmp.Compare(a.R, b.R), cmp.Compare(a.G, b.G), cmp.Compare(a.B, b.B))
	})
	to := image.NewPaletted(box, nil)
	taken := map[color.RGBA]bool{}
	for i, c := range colours {
		// The many shades of text must not displace a rare colour, such as one in a legend.
		similar := color.RGBA{R: c.R / 16, G: c.G / 16, B: c.B / 16}
		if len(to.Palette) < 256 && (i < 48 || !taken[similar]) {
			to.Palette = append(to.Palette, c)
			taken[similar] = true
		}
	}
	draw.Draw(to, box, from, box.Min, draw.Src)
	return to
}

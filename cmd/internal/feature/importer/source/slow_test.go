package source

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/stall/stalltest"
)

func TestOnlyStallEndsDownloadOfZip(t *testing.T) {
	for rate, want := range map[int]time.Duration{2000: 20 * time.Minute, 500: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			client := &http.Client{Transport: stalltest.SlowSource{Data: strings.Repeat("z", 2_400_000), Rate: rate}}
			p := &proxy{config: ProxyConfig{Work: t.TempDir()}, baseURL: "https://proxy.test", client: client}

			start := time.Now()
			zip, err := p.version(module.Version{Path: "example.com/m", Version: "v1.0.0"}).Files.OpenZip(t.Context())
			if err == nil {
				defer zip.Close()
			}
			if took := time.Since(start).Round(time.Minute); took != want || (err == nil) != (want > zipTimeout) {
				t.Errorf("%d bytes a second: %v after %v, want an end after %v", rate, err, took, want)
			}
		})
	}
}

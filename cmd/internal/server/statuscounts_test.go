//go:build long

package server

import (
	"net/http"
	"testing"
	"time"
)

func TestStatusCountsOnlyTheVersionsThatTheDashboardCounts(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		anonymous, admin := visitor{t: s.t, node: s.a1}, s.adminAt(s.a1)
		for _, path := range []string{"example.com/m", privateHost + "/m"} {
			admin.want(http.StatusOK, "GET "+zipPath(s.release(path, kib).Version), "")
		}
		time.Sleep(time.Minute) // until the dashboard has counted them

		admin.want(http.StatusOK, "GET /status", "", `"manifests": 2`, `"versions": 2`, `"ownLog"`)
		anonymous.want(http.StatusOK, "GET /status", "", `"manifests": 1`, `"versions": 1`, `"ownLog"`)
	})
}

package resolve_test

import (
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
)

func TestBrokenModulesAffectNoOther(t *testing.T) {
	for name, fault := range map[string]rig.SourceFault{
		"500":   {Match: "/bad", Status: 500},
		"reset": {Match: "/bad", Err: syscall.ECONNRESET},
	} {
		rig.RunHealthTest(t, name, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
			b.Release("lib", "v1.2.0")
			time.Sleep(time.Hour)

			b.SetFaults(fault)
			for i := range 10 {
				b.WantStatus(fmt.Sprintf("/example.com/bad%d/@v/v1.0.0.mod", i), 503)
			}

			b.WantListWithin(0, rig.LibWhole+"v1.2.0\n")
			b.WantStatus("/example.com/new/@v/v1.0.0.zip", 200)
		})
	}
}

func TestSlowSourceListsNewVersion(t *testing.T) {
	for name, faults := range map[string][]rig.SourceFault{
		"a slow list":              {{Match: "/list", Delay: 10 * time.Second}},
		"several slow round trips": {{Delay: 3 * time.Second}, {Match: "/list", Delay: 15 * time.Second}},
		"slower than the wait":     {{Match: "/list", Delay: 18 * time.Second}},
		"slower than a probe":      {{Delay: 6 * time.Second}},
	} {
		rig.RunHealthTest(t, name, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
			b.Release("lib", "v1.2.0")
			time.Sleep(time.Hour)

			b.SetFaults(faults...)
			b.Want(rig.LibList, 200, rig.LibWhole+"v1.2.0\n")
		})
	}
}

func TestBrokenModuleOfSlowSourceAffectsNoOther(t *testing.T) {
	rig.RunHealthTest(t, "2 s for a round trip", "https://a.example", func(t *testing.T, b *rig.HealthBench) {
		b.Release("lib", "v1.2.0")
		time.Sleep(time.Hour)

		b.SetFaults(rig.SourceFault{Delay: 2 * time.Second}, rig.SourceFault{Match: "/list", Delay: 4 * time.Second},
			rig.SourceFault{Match: "/bad", Status: 500})
		b.WantStatus("/example.com/bad/@v/list", 503)
		b.Want(rig.LibList, 200, rig.LibWhole+"v1.2.0\n")
	})
}

func TestSlowListHidesNothing(t *testing.T) {
	for name, fault := range map[string]rig.SourceFault{
		"slower than the wait": {Match: "/list", Delay: 18 * time.Second},
		"slower than a probe":  {Delay: 6 * time.Second},
	} {
		rig.RunHealthTest(t, name, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
			b.SetFaults(fault)
			for _, age := range []time.Duration{61 * time.Second, time.Hour} {
				time.Sleep(age)
				b.Want(rig.LibList, 200, rig.LibWhole)
			}
		})
	}
}

func TestHangingSourceDelaysOnlyTheFirstClient(t *testing.T) {
	for name, c := range map[string]struct {
		match            string
		age, first, next time.Duration
	}{
		"silent":                   {"", time.Hour, retry.ConfirmAfter, 100 * time.Millisecond},
		"silent in the second TTL": {"", 61 * time.Second, retry.ConfirmAfter, 100 * time.Millisecond},
		"answers only probes":      {"/@", time.Hour, 20 * time.Second, 3 * time.Second},
	} {
		rig.RunHealthTest(t, name, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
			b.WantStatus("/example.com/new/@v/list", 200)
			time.Sleep(c.age)

			b.SetFaults(rig.SourceFault{Match: c.match, Delay: rig.Forever})
			b.WantListWithin(c.first, rig.LibHeld)
			b.WantListWithin(0, rig.LibHeld)

			start := time.Now()
			b.WantStatus("/example.com/new/@v/list", 200)
			if took := time.Since(start); took > c.next {
				t.Errorf("the list of another module took %v, want at most %v", took, c.next)
			}

			b.SetFaults()
			time.Sleep(2 * time.Minute)
			b.Want(rig.LibList, 200, rig.LibWhole)
		})
	}
}

// The list is still fresh, and another module has met the outage.
func TestKnownOutageAppliesToEveryModule(t *testing.T) {
	for name, c := range map[string]struct {
		fault rig.SourceFault
		want  string
	}{
		"503":       {rig.SourceFault{Status: 503}, rig.LibHeld},
		"refused":   {rig.SourceFault{Err: syscall.ECONNREFUSED}, rig.LibHeld},
		"only zips": {rig.SourceFault{Match: ".zip", Status: 503}, rig.LibWhole},
	} {
		rig.RunHealthTest(t, name, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
			b.SetFaults(c.fault)
			b.WantStatus("/example.com/new/@v/v1.0.0.zip", 503)
			b.WantListWithin(time.Second, c.want)

			b.SetFaults()
			time.Sleep(time.Second)
			b.WantListWithin(time.Second, rig.LibWhole)
		})
	}
}

// "go list -m -u" requests the info and go.mod of the newest listed version.
func TestUpdatesOfUnbuiltModuleAreListedInOutage(t *testing.T) {
	rig.RunHealthTest(t, "only a go.mod is stored", "https://a.example", func(t *testing.T, b *rig.HealthBench) {
		const files = "/example.com/new/@v/"
		b.WantStatus(files+"v1.0.0.mod", 200)
		b.Release("new", "v1.1.0")
		b.Want(files+"list", 200, "v1.0.0\nv1.1.0\n")
		time.Sleep(time.Hour)

		b.SetFaults(rig.SourceFault{Err: syscall.ECONNREFUSED})
		b.Want(files+"list", 200, "v1.0.0\nv1.1.0\n")
		for _, file := range []string{"v1.0.0.info", "v1.1.0.info", "v1.1.0.mod"} {
			b.WantStatus(files+file, 200)
		}
	})
}

func TestPackageSearchWithOneFailingUpstream(t *testing.T) {
	for name, fault := range map[string]rig.SourceFault{
		"the first is down":            {Match: "//a.", Err: syscall.ECONNREFUSED},
		"the first refuses the mirror": {Match: "//a.", Status: 401},
		"the second is down":           {Match: "//b.", Status: 503},
	} {
		rig.RunHealthTest(t, name, "https://a.example|https://b.example", func(t *testing.T, b *rig.HealthBench) {
			const inner = "/example.com/new/pkg/@v/"
			b.SetFaults(fault, rig.SourceFault{Match: "/new/@v/", Delay: time.Second})

			start := time.Now()
			var search sync.WaitGroup
			search.Go(func() { b.WantStatus(inner+"v1.0.0.info", 404) })
			search.Go(func() { b.WantStatus(inner+"list", 404) })
			search.Go(func() { b.WantStatus("/example.com/@v/v1.0.0.info", 404) })
			b.WantStatus("/example.com/new/@v/v1.0.0.info", 200)
			search.Wait()
			if took := time.Since(start); took > 5*time.Second {
				t.Errorf("the search took %v, want at most 5s", took)
			}

			// The 404s are not remembered.
			b.Release("new/pkg", "v1.0.0")
			b.WantStatus(inner+"list", 200)
			b.WantStatus(inner+"v1.0.0.info", 200)
		})
	}
}

// The client has the module in its cache, so the mirror never stores it.
func TestPackageSearchNeedsNoSecondUpstream(t *testing.T) {
	for name, fault := range map[string]rig.SourceFault{
		"down":      {Match: "//b.", Err: syscall.ECONNREFUSED},
		"rejecting": {Match: "//b.", Status: 403},
	} {
		rig.RunHealthTest(t, name, "https://a.example,https://b.example", func(t *testing.T, b *rig.HealthBench) {
			b.SetFaults(fault)
			start := time.Now()
			b.WantStatus("/example.com/new/pkg/@v/v1.0.0.info", 404)
			if took := time.Since(start); took > time.Second {
				t.Errorf("the search took %v, want at most 1s", took)
			}
			b.WantStatus("/example.com/replaced/@v/list", 404)
		})
	}
}

func TestRefusalOfOneModuleIsNo404(t *testing.T) {
	rig.RunHealthTest(t, "404 and 403", "https://a.example,https://b.example", func(t *testing.T, b *rig.HealthBench) {
		b.SetFaults(rig.SourceFault{Match: "//a.", Status: 404}, rig.SourceFault{Match: "/new/", Status: 403})
		for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.zip"} {
			b.WantStatus("/example.com/new/@v/"+file, 403)
		}
	})
}

func TestModuleOfFailingUpstreamIsNo404(t *testing.T) {
	rig.RunHealthTest(t, "503 and 404", "https://a.example|https://b.example", func(t *testing.T, b *rig.HealthBench) {
		b.SetFaults(rig.SourceFault{Match: "//a.", Status: 503}, rig.SourceFault{Match: "//b.", Status: 404})
		b.WantStatus("/example.com/lib/@v/v1.1.0.info", 503)
	})
	rig.RunHealthTest(t, "404 and 503", "https://a.example|https://b.example", func(t *testing.T, b *rig.HealthBench) {
		b.SetFaults(rig.SourceFault{Match: "//a.", Status: 404}, rig.SourceFault{Match: "//b.", Status: 503})
		b.WantStatus("/example.com/new/@v/v1.0.0.mod", 503)
		b.WantStatus("/example.com/new/@v/v1.0.0.zip", 503)
		b.WantStatus("/example.com/lib/@v/v1.1.0.info", 503)
	})
}

func TestLastUpstreamDecidesInLongOutage(t *testing.T) {
	rig.RunHealthTest(t, "503 and 404", "https://a.example|https://b.example", func(t *testing.T, b *rig.HealthBench) {
		files := []string{"@v/list", "@latest", "@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip"}
		b.SetFaults(rig.SourceFault{Match: "//a.", Status: 503}, rig.SourceFault{Match: "//b.", Status: 404})
		for _, file := range files {
			b.WantStatus("/example.com/new/"+file, 404)
		}

		// The 404s are not remembered.
		b.SetFaults(rig.SourceFault{Match: "//a.", Status: 503})
		for _, file := range files {
			b.WantStatus("/example.com/new/"+file, 200)
		}
	})
}

// The client may have the module in its own cache, and request only the paths around it.
func TestFirstUpstreamEndsSearchInLongOutage(t *testing.T) {
	rig.RunHealthTest(t, "404 and 503", "https://a.example|https://b.example", func(t *testing.T, b *rig.HealthBench) {
		files := []string{"@v/list", "@latest", "@v/v1.0.0.info"}
		b.SetFaults(rig.SourceFault{Match: "//a.", Status: 404}, rig.SourceFault{Match: "//b.", Status: 503})

		start := time.Now()
		for _, file := range files {
			b.WantStatus("/example.com/new/"+file, 404)
			if took := time.Since(start); b.Window > 0 && took < 30*time.Second {
				t.Errorf("the 404 came after %v, want a wait of 30s for the second upstream", took)
			}
		}

		// The 404s are not remembered.
		b.SetFaults(rig.SourceFault{Match: "//b.", Status: 503})
		for _, file := range files {
			b.WantStatus("/example.com/new/"+file, 200)
		}
	})
}

func TestModuleOfFirstUpstreamOutlastsShortOutage(t *testing.T) {
	for name, version := range map[string]string{"other": "v1.0.0", "lib/v2": "v2.0.0"} {
		rig.RunHealthTest(t, name, "https://a.example|https://b.example", func(t *testing.T, b *rig.HealthBench) {
			b.Release(name, version)
			lacksAll := rig.SourceFault{Match: "//b.", Status: 404}
			b.SetFaults(rig.SourceFault{Match: "//a.", Status: 503}, lacksAll)
			defer time.AfterFunc(30*time.Second, func() { b.SetFaults(lacksAll) }).Stop()

			want := 200
			if b.Window == 0 {
				want = 404
			}
			b.WantStatus("/example.com/"+name+"/@v/"+version+".info", want)
		})
	}
}

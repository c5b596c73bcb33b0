package git

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/semaphore"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// reposOfOneNode returns n repositories that have only their slots.
func reposOfOneNode(n int) (repos []*repo) {
	clones := &Clones{slots: newWorkSlots(maxScans, maxZips)}
	for range n {
		dir := &cloneDir{slots: newWorkSlots(maxScansOfClone, maxZipsOfClone)}
		repos = append(repos, &repo{clones: clones, cloneDir: dir})
	}
	return repos
}

// queueScans gives each repository 50 scans of a minute, and counts those that have begun.
func queueScans(t *testing.T, repos []*repo) *atomic.Int32 {
	begun := new(atomic.Int32)
	for _, r := range repos {
		for range 50 {
			go func() {
				if end, err := r.beginWork(t.Context(), scanning); err == nil {
					defer end()
					begun.Add(1)
					task.Sleep(t.Context(), time.Minute)
				}
			}()
		}
	}
	synctest.Wait()
	return begun
}

func TestScansAreBoundedAndFair(t *testing.T) {
	for _, c := range []struct {
		monorepos, running int
		wait               time.Duration
	}{{1, 2, 0}, {2, 3, time.Minute}, {4, 3, 2 * time.Minute}} {
		t.Run(fmt.Sprint(c.monorepos, " monorepos"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				repos, start := reposOfOneNode(1+c.monorepos), time.Now()
				if got := int(queueScans(t, repos[1:]).Load()); got != c.running {
					t.Errorf("%d scans are running, want %d", got, c.running)
				}

				if _, err := repos[0].beginWork(t.Context(), scanning); err != nil || time.Since(start) != c.wait {
					t.Errorf("another repository waited %v, %v; want %v", time.Since(start), err, c.wait)
				}
			})
		})
	}
}

// Each job queues 48 zips of a minute. Half a minute later, another address needs some zips too.
func TestAddressesTakeTurnsAtTheZipsOfAClone(t *testing.T) {
	for _, c := range []struct {
		name       string
		jobs, zips int
		lastBegins time.Duration
	}{
		{"one zip takes the next slot", 1, 1, time.Minute},
		{"many zips take half of the slots", 1, 9, 3 * time.Minute},
		{"as many jobs as slots", 6, 1, 2 * time.Minute},
		{"more jobs than slots", 9, 1, 3 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, start := reposOfOneNode(1)[0], time.Now()
				var running atomic.Int32
				queue := func(address string, zips int) <-chan time.Duration {
					begins := make(chan time.Duration, zips)
					for range zips {
						go func() {
							end, err := r.beginWork(fairshare.For(t.Context(), address), zipping)
							if err != nil {
								return
							}
							defer end()
							defer running.Add(-1)

							if n := running.Add(1); n > maxZipsOfClone {
								t.Errorf("%d zips are running, want at most %d", n, maxZipsOfClone)
							}
							begins <- time.Since(start)
							task.Sleep(t.Context(), time.Minute)
						}()
					}
					synctest.Wait()
					return begins
				}

				for i := range c.jobs {
					queue(fmt.Sprint("job", i), 48)
				}
				time.Sleep(30 * time.Second)

				var last time.Duration
				begins := queue("developer", c.zips)
				for range c.zips {
					last = <-begins
				}
				if last > c.lastBegins {
					t.Errorf("the last zip began after %v, want at most %v", last, c.lastBegins)
				}
			})
		})
	}
}

func TestQueueUsesUpNoBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repos := reposOfOneNode(1)
		queueScans(t, repos)

		ctx, cancel := stall.WithBudget(t.Context(), 2*time.Minute)
		defer cancel()
		if _, err := repos[0].beginWork(ctx, scanning); err != nil {
			t.Errorf("behind a queue of 25 minutes: %v; want a slot", err)
		}
	})
}

func TestAbandonedWaitIsNoOutageAndKeepsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repos := reposOfOneNode(3)
		queueScans(t, repos[1:])

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := repos[0].beginWork(ctx, scanning); !Answered(err) || !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable from a reachable host", err)
		}
		if repos[0].hasWork() {
			t.Error("the clone's slot stays taken")
		}
	})
}

// A queued request has made its clone without a slot, leaves its fetch slot to other modules, and
// keeps its clone although the clones exceed their size.
func TestHeavyGitWorkWaitsItsTurn(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	r.commit("acme/app", "b.go: package app")
	mv := module.Version{Path: "github.com/acme/app", Version: "v1.0.0"}

	zip := func(ctx context.Context, s *Source) error {
		f, err := s.Zip(ctx, mv)
		f.Close()
		return err
	}
	query := func(ctx context.Context, s *Source) error {
		_, err := s.Query(ctx, mv.Path, "main")
		return err
	}

	for name, c := range map[string]struct {
		busy    work
		request func(context.Context, *Source) error
	}{"archive": {scanning, zip}, "compression": {zipping, zip}, "history": {walking, query}} {
		t.Run(name, func(t *testing.T) {
			s := r.source(func(c *Config) { c.MaxBytes = 1 })
			slots := s.clones.slots[c.busy]
			var leave func()
			for range slots.Size() {
				leave, _ = slots.Try(t.Context())
			}

			fetchSlots, done := make(task.Semaphore, 1), make(chan error, 1)
			ctx, _, _ := fairshare.Hold(t.Context(), fetchSlots)
			go func() { done <- c.request(ctx, s) }()
			select {
			case fetchSlots <- struct{}{}:
			case err := <-done:
				t.Fatalf("the request ended without a slot: %v", err)
			}

			s.clones.shrink(&repo{})
			s.clones.mu.Lock()
			size, _ := s.clones.usage(nil)
			s.clones.mu.Unlock()
			if size == 0 {
				t.Error("the queued request has no clone")
			}

			leave()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

func TestReadersDoNotQueueBehindFetchOfDamagedClone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := reposOfOneNode(1)[0]
		r.fetching, r.cloneLock = make(task.Semaphore, 1), semaphore.NewWeighted(exclusive)
		r.fetching.TryAcquire()
		r.cloneLock.TryAcquire(shared)

		go r.removeDamaged(t.Context(), 0, errDamaged)
		synctest.Wait()

		if !r.cloneLock.TryAcquire(shared) {
			t.Error("a reader would wait for the fetch")
		}
	})
}

func TestLargeFileKeepsItsLineEndings(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", ".gitattributes: *.txt eol=crlf\nlarge.txt: "+strings.Repeat("x", 5<<20), "v1.0.0")

	var want struct{ Sum string }
	if err := r.direct(&want, "mod", "download", "-json", "github.com/acme/app@v1.0.0"); err != nil {
		t.Fatal(err)
	}
	if got, err := r.source().fetch(t, "app", "v1.0.0"); got != want.Sum {
		t.Errorf("got %s, %v; the go command gets %s", got, err, want.Sum)
	}
}

package git

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/retry"
)

// service is the git service of one host. It can fail while the host's web pages or its ssh banner
// work. So after a failed listing, the host's probe also lists repositories. It takes two failing
// ones to show that the service is down, because one may just be broken.
type service struct {
	health *retry.Host

	mu sync.Mutex // guards the fields below
	// worked has the repositories that were listed last, and failed those that have failed since.
	// The most recent one comes first.
	worked, failed []*repo
	isDown         bool // whether the last probe found that only the git service fails
}

const (
	probedRepos     = 2
	rememberedRepos = 8
	// probeListingWait is short enough for all listings to end within the time limit of a probe.
	probeListingWait = 6 * time.Second
)

// ErrServiceDown is the cause in the health of a host of which only the git service is down.
var ErrServiceDown = retry.MarkStatus(errors.New("the host responds, but its git service fails"),
	http.StatusServiceUnavailable, nil)

func newService(window time.Duration, probeHost func(context.Context) error) *service {
	v := new(service)
	v.health = retry.NewHost(window, func(ctx context.Context) error {
		err := probeHost(ctx)
		isDown := err == nil && v.failsForAll(ctx)

		v.mu.Lock()
		defer v.mu.Unlock()
		v.isDown = isDown && len(v.failed) > 0 // a client's listing may have succeeded meanwhile
		if v.isDown {
			return ErrServiceDown
		}
		return err
	})
	return v
}

// pageHost returns the health tracker for the go-import pages of an origin. It is nil while only the
// git service is down, because a page must not end that outage.
func (s *Source) pageHost(origin string) *retry.Host {
	v := s.service(origin)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.isDown {
		return nil
	}
	return v.health
}

// noteListing records the result of an attempt to list the refs of a repository.
func (s *Source) noteListing(r *repo, err error) {
	s.hosts.last.Store(&contact{repo: r, misconfigured: isMisconfigured(err)})

	v := s.service(r.origin)
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case err == nil:
		v.worked, v.failed, v.isDown = r.putFirst(v.worked), nil, false
	case isServiceFailure(err):
		v.failed = r.putFirst(v.failed)
	default: // a deleted or forbidden repository cannot test the service
		isSame := func(other *repo) bool { return other.url == r.url }
		v.worked, v.failed = slices.DeleteFunc(v.worked, isSame), slices.DeleteFunc(v.failed, isSame)
	}
}

func isServiceFailure(err error) bool {
	return retry.Of(err) != nil && !errors.Is(err, credential.ErrNotYet) && !errors.Is(err, artifact.ErrMayHaveMoved)
}

func (r *repo) putFirst(list []*repo) []*repo {
	list = slices.Insert(slices.DeleteFunc(list, r.overlaps), 0, r)
	return list[:min(len(list), rememberedRepos)]
}

// overlaps reports whether two repositories may be one, under another spelling or a package's path.
func (r *repo) overlaps(other *repo) bool {
	a, b := names.Canonical(r.name), names.Canonical(other.name)
	return isWithin(a, b) || isWithin(b, a)
}

// failsForAll lists the repositories that are most likely to work, and reports whether none does.
// While no listing has failed, it sends no request.
func (v *service) failsForAll(ctx context.Context) bool {
	v.mu.Lock()
	worked, failed := slices.Clone(v.worked), slices.Clone(v.failed)
	v.mu.Unlock()

	hasFailed := func(r *repo) bool { return slices.ContainsFunc(failed, r.overlaps) }
	slices.Reverse(failed) // so that they take turns
	candidates := append(slices.DeleteFunc(worked, hasFailed), failed...)
	if len(failed) == 0 || len(candidates) < probedRepos {
		return false
	}

	v.health.Alive() // a slow listing must not make the host seem unreachable
	for _, r := range candidates[:probedRepos] {
		listCtx, cancel := context.WithTimeout(ctx, probeListingWait)
		out, err := r.listRefsOnce(listCtx)
		fails := isServiceFailure(err)
		if listCtx.Err() != nil { // slowness alone is no failure
			fails = len(failed) >= probedRepos
		}
		cancel()

		if err == nil {
			out.done()
		}
		if !fails {
			return false
		}
	}
	return true
}

//go:build long

package server

import (
	"archive/zip"
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/mirrortest/memnet"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
)

func TestDownloadContinuesAfterOutages(t *testing.T) {
	paths := map[string]transferPath{"upstream": fromUpstream, "peer": fromPeer("--no-upstream"), "primary": toEdge}
	for name, prepare := range paths {
		for _, tt := range []struct {
			name     string
			up, down time.Duration
			times    int
			resets   bool
			within   time.Duration
		}{
			{"reset and down for 2s of every 5s", 3 * time.Second, 2 * time.Second, 60, true, 300 * time.Second},
			{"reset and down for 30s", 40 * time.Second, 30 * time.Second, 1, true, 110 * time.Second},
			{"silent for 30s", 40 * time.Second, 30 * time.Second, 1, false, 110 * time.Second},
		} {
			t.Run(name+"/"+tt.name, func(t *testing.T) {
				withTransfers(t, func(s *transferSite) {
					z := s.release("example.com/m", 3*mib)
					links, transfer := prepare(s, z)

					s.clients.Go(func() {
						for range tt.times {
							time.Sleep(tt.up)
							s.interrupt(links[0], tt.down, tt.resets)
						}
					})
					got := s.measure(memnet.Shape{Rate: 64 * kib, BulkOnly: true}, links, len(z.data), transfer)
					s.clients.Wait()

					s.wantArrival(got, tt.within, 1.25)
					s.wantNoAlarm()
				})
			})
		}
	}
}

// interrupt cuts both directions of a link for a while.
func (s *transferSite) interrupt(l memnet.Link, d time.Duration, reset bool) {
	s.net.setCut(l.From, l.To, true)
	s.net.setCut(l.To, l.From, true)
	if reset {
		s.net.wires.Reset(func(from, addr string) bool { return from == l.To && strings.HasPrefix(addr, l.From+":") })
	}

	time.Sleep(d)
	s.net.setCut(l.From, l.To, false)
	s.net.setCut(l.To, l.From, false)
}

func TestResumeAtAnyKindOfSource(t *testing.T) {
	const public, private, size = "example.com/m", privateHost + "/m", 256 * kib

	ignoreRange := func(w http.ResponseWriter, _ *http.Request, zip []byte, _ int) { w.Write(zip) }
	refuseRange := func(w http.ResponseWriter, r *http.Request, zip []byte, _ int) {
		if r.Header.Get("Range") != "" {
			w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
			return
		}
		w.Write(zip)
	}

	for _, tt := range []struct {
		name, path       string
		first            func(testZip) []byte // the zip of the broken response; nil: the usual one
		oldETag, newETag string
		then             zipSender
		want             string // the requests after the broken response
	}{
		{name: "no ETag", path: public, then: sendRange, want: "rest"},
		{name: "Range is ignored", path: public, then: ignoreRange, want: "rest"},
		{name: "Range gets 416", path: public, then: refuseRange, want: "rest whole"},
		{name: "packed anew", path: public, first: inReverseOrder, then: sendRange, want: "rest whole"},
		{name: "private, strong ETag", path: private, oldETag: `"a"`, newETag: `"a"`, then: sendRange, want: "rest"},
		{name: "private, weak ETag", path: private, oldETag: `W/"a"`, newETag: `W/"a"`, then: sendRange, want: "whole"},
		{name: "private, no ETag", path: private, then: sendRange, want: "whole"},
		{
			name: "private, changed ETag", path: private, first: withOtherContent,
			oldETag: `"a"`, newETag: `"b"`, then: sendRange, want: "rest", // If-Range brings all of it
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				z := s.release(tt.path, size)
				first := z.data
				if tt.first != nil {
					first = tt.first(z)
				}
				s.sendZip = func(w http.ResponseWriter, r *http.Request, zip []byte, nth int) {
					if nth == 1 {
						setETag(w, tt.oldETag)
						abortHalfway(w, first)
					}
					setETag(w, tt.newETag)
					tt.then(w, r, zip, nth)
				}

				if got := s.download(s.single(), z); got != "200" {
					s.t.Errorf("download = %s, want 200", got)
				}
				s.wantRanges("whole " + tt.want)
				s.wantNoAlarm()
			})
		})
	}
}

// Each step handles one request. A "break" sends half of the requested bytes, and after a "pause",
// the requests of 29 s get no response. That is the longest silence that keeps the bytes: the attempts
// with Range begin after 0, 10 and 30 s, and the next one is beyond the retry window.
func TestOutageAfterBreaksKeepsTheBytes(t *testing.T) {
	for _, script := range []string{"break 500 break 503", "break break pause"} {
		t.Run(script, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				z, steps := s.release("example.com/m", mib), strings.Fields(script)
				var pauseEnd atomic.Int64

				s.sendZip = func(w http.ResponseWriter, r *http.Request, zip []byte, nth int) {
					step := ""
					if nth <= len(steps) {
						step = steps[nth-1]
					}

					switch step {
					case "break":
						whole := httptest.NewRecorder()
						sendRange(whole, r, zip, nth)
						maps.Copy(w.Header(), whole.Header())
						w.WriteHeader(whole.Code)
						abortHalfway(w, whole.Body.Bytes())
					case "500":
						w.WriteHeader(http.StatusInternalServerError)
						return
					case "503":
						w.WriteHeader(http.StatusServiceUnavailable)
						return
					case "pause":
						pauseEnd.Store(time.Now().Add(29 * time.Second).UnixNano())
					}

					if time.Now().UnixNano() < pauseEnd.Load() {
						<-r.Context().Done()
						return
					}
					sendRange(w, r, zip, nth)
				}

				if got := s.download(s.single(), z); got != "200" {
					s.t.Errorf("download = %s, want 200", got)
				}
				if all := s.zipRequests(); all[len(all)-1].byteRange == "" {
					s.t.Errorf("the last of the requests %v has no Range", all)
				}
			})
		})
	}
}

// Each response gets further than the last, but starts from zero.
func TestSourceThatCutsEveryZipIsInAnOutage(t *testing.T) {
	withTransfers(t, func(s *transferSite) {
		zips, n := s.releaseMany(2, mib), s.single()
		s.sendZip = func(w http.ResponseWriter, _ *http.Request, zip []byte, nth int) {
			w.Header().Set("Content-Length", fmt.Sprint(len(zip)))
			w.Write(zip[:nth*8*kib%len(zip)])
			panic(http.ErrAbortHandler)
		}
		if got := s.download(n, zips[0]); got != "503" {
			s.t.Errorf("the first download = %s, want 503", got)
		}

		began := time.Now()
		if got := s.download(n, zips[1]); got != "503" || time.Since(began) > 10*time.Second {
			s.t.Errorf("the next download = %s after %v, want 503 within 10s", got, time.Since(began))
		}
	})
}

func TestResumedForgeryRaisesTheAlarm(t *testing.T) {
	withTransfers(t, func(s *transferSite) {
		z := s.release("example.com/m", 256*kib)
		forged := withOtherContent(z)
		s.sendZip = func(w http.ResponseWriter, r *http.Request, _ []byte, nth int) {
			if nth == 1 {
				abortHalfway(w, forged)
			}
			sendRange(w, r, forged, nth)
		}

		if got := s.download(s.single(), z); got != "403" {
			s.t.Errorf("download = %s, want 403", got)
		}
		s.wantRanges("whole rest whole")
		if got := s.alarms(); len(got) != 1 {
			s.t.Errorf("alarms = %v, want one", got)
		}
	})
}

func setETag(w http.ResponseWriter, etag string) {
	if etag != "" {
		w.Header().Set("ETag", etag)
	}
}

// abortHalfway sends half of a zip, and does not return.
func abortHalfway(w http.ResponseWriter, zip []byte) {
	w.Header().Set("Content-Length", fmt.Sprint(len(zip)))
	w.Write(zip[:len(zip)/2])
	w.(http.Flusher).Flush()
	panic(http.ErrAbortHandler)
}

// inReverseOrder returns other bytes with the size and the checksum of z.
func inReverseOrder(z testZip) []byte {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, f := range slices.Backward(filesOf(z)) {
		w.Copy(f)
	}
	w.Close()
	return b.Bytes()
}

// withOtherContent returns a valid zip with the size of z, and another checksum.
func withOtherContent(z testZip) []byte {
	return newTestZip(z.Path, int(filesOf(z)[1].UncompressedSize64), "other").data
}

func filesOf(z testZip) []*zip.File {
	r, err := zip.NewReader(bytes.NewReader(z.data), int64(len(z.data)))
	if err != nil {
		panic(err)
	}
	return r.File
}

// wantRanges checks the requests at the upstream, each of which is "whole" or "rest".
func (s *transferSite) wantRanges(want string) {
	s.t.Helper()
	var got []string
	for _, r := range s.zipRequests() {
		if r.byteRange == "" {
			got = append(got, "whole")
		} else {
			got = append(got, "rest")
		}
	}

	if strings.Join(got, " ") != want {
		s.t.Errorf("requests at the upstream = %v, want [%s]", got, want)
	}
}

func (s *transferSite) alarms() (alarms []web.Event) {
	for _, n := range s.nodes {
		events, _ := n.serving().n.activity.Events()
		alarms = append(alarms, events...)
	}
	return slices.DeleteFunc(alarms, func(e web.Event) bool { return e.State != layout.Bad })
}

func (s *transferSite) wantNoAlarm() {
	s.t.Helper()
	if got := s.alarms(); len(got) > 0 {
		s.t.Errorf("alarms = %v, want none", got)
	}
}

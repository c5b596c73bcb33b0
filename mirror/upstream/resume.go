package upstream

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"modmirror/mirror/artifact"
)

// This file has the HTTP side of resumed downloads (RFC 9110, section 14). A source need not
// announce Accept-Ranges, because the public Go module proxy supports ranges without it.

// setRange requests the bytes that the receiver lacks.
func setRange(h http.Header, r *artifact.Resume) {
	if r.Kept() == 0 {
		return
	}

	h.Set("Range", fmt.Sprintf("bytes=%d-", r.Offset))
	if r.IfRange != "" {
		h.Set("If-Range", r.IfRange)
	}
}

// rangeOf returns where the body of a response begins in its file, and the file's size or -1. ok is
// false unless the body is the whole file, or continues it at offset.
func rangeOf(resp *http.Response, offset int64) (start, size int64, ok bool) {
	if resp.StatusCode != http.StatusPartialContent || offset == 0 {
		return 0, resp.ContentLength, resp.StatusCode == http.StatusOK
	}

	rest, continues := strings.CutPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset))
	_, total, _ := strings.Cut(rest, "/")
	size, err := strconv.ParseInt(total, 10, 64)
	return offset, size, continues && err == nil && size > offset
}

// mayRejectRange reports whether a request that has failed with this status may succeed without its
// Range header.
func mayRejectRange(status int) bool {
	switch status {
	case http.StatusPartialContent, http.StatusBadRequest, http.StatusForbidden, http.StatusMethodNotAllowed,
		http.StatusPreconditionFailed, http.StatusRequestedRangeNotSatisfiable, http.StatusNotImplemented:
		return true
	}
	return false
}

// strongETag returns the ETag of a response if it promises identical bytes, and otherwise "".
func strongETag(h http.Header) string {
	if etag := h.Get("ETag"); len(etag) > 2 && strings.HasPrefix(etag, `"`) {
		return etag
	}
	return ""
}

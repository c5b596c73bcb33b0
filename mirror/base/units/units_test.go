package units

import (
	"strings"
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "90s": 90 * time.Second, "1H30M": 90 * time.Minute, "-1d": -Day, " 7D ": 7 * Day, "0.1d": 144 * time.Minute,
		"48 hours": 2 * Day, "1 week 2 days": 9 * Day, "1d12h": 36 * time.Hour, "6mo": 180 * Day, "1\u00a0year": 365 * Day, "5 min": 5 * time.Minute,
	} {
		got, err := ParseDuration(text)
		if again, _ := ParseDuration(FormatDuration(got)); got != want || again != want || err != nil {
			t.Errorf("ParseDuration(%q) = %v, %v, and printed it is %v; want %v", text, got, err, again, want)
		}
	}
	for text, cause := range map[string]string{
		"1M": "write 1m or 1mo", "1y6M": "minutes or months", "7": "unit is missing", "1h30": "unit is missing", "1,5h": "comma", "1 0d": "want a duration",
		"": "want a duration", "P7D": "want a duration", "01:30": "want a duration", "3 fortnights": "not a unit", "300y": "at most", "200y200y": "at most",
	} {
		if got, err := ParseDuration(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("ParseDuration(%q) = %v, %v; want an error with %q", text, got, err, cause)
		}
	}
}

func TestParseSizeAndRate(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "4096": 4096, "1B": 1, "1kB": 1e3, "20G": 20e9, "500gb": 500e9, "1TB": 1e12, "1.5 TiB": 3 << 39, "200Gi": 200 << 30, "+2 MB": 2e6,
	} {
		size, err := ParseSize(text)
		rate, _ := ParseRate(text)
		if again, _ := ParseSize(FormatSize(size)); size != want || rate != want || again != want {
			t.Errorf("%q is the size %d (%v), the rate %d, and printed %d; want %d", text, size, err, rate, again, want)
		}
	}
	for text, want := range map[string]int64{"20MB/s": 20e6, "20MBps": 20e6, "200mbit": 25e6, "200 Mbit/s": 25e6, "200Mbps": 25e6, "1Gb/s": 125e6, "1bit": 1} {
		if got, err := ParseRate(text); got != want || err != nil {
			t.Errorf("ParseRate(%q) = %d, %v; want %d", text, got, err, want)
		}
		if got, err := ParseSize(text); err == nil {
			t.Errorf("ParseSize(%q) = %d", text, got)
		}
	}
	for text, cause := range map[string]string{
		"": "want bytes", "-1": "want bytes", "1e3": "want bytes", "1,5GB": "comma", "0.05": "fraction", "20Mb": "write MB or Mbit", "5MB/h": "not a unit", "9999999999GB": "too large",
	} {
		if got, err := ParseRate(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("ParseRate(%q) = %v, %v; want an error with %q", text, got, err, cause)
		}
	}
}

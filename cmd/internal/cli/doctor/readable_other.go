//go:build !unix

package doctor

func (c *checker) mayWrite(string) bool { return true }

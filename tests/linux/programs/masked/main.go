// Go turns a nil dereference into a panic in its handler for SIGSEGV.
package main

// void Java_Masked_work(void);
import "C"

var missing *int

func main() {
	C.Java_Masked_work()
	defer func() {
		if recover() != nil {
			println("caught")
		}
	}()
	*missing = 1
}

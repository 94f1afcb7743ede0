// Command jvm is like "java -cp CLASSPATH ChatApp DIR URL", but contains gobind's library "gojni". For a shared
// library, Go would compile all packages again.
package main

// void launch(char *classpath, char *dir, char *url);
import "C"

import "os"

func main() {
	C.launch(C.CString("-Djava.class.path="+os.Args[1]), C.CString(os.Args[2]), C.CString(os.Args[3]))
}

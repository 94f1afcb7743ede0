#include <jni.h>
#include <signal.h>
#include <stdlib.h>

// With this function, System.loadLibrary("gojni") finds the library in the program itself.
JNIEXPORT jint JNI_OnLoad_gojni(JavaVM *vm, void *reserved) { return JNI_VERSION_1_8; }

// launch calls ChatApp.main, and ends the process.
void launch(char *classpath, char *dir, char *url) {
	JavaVMOption options[] = {
		{classpath},
		{"-Djava.library.path=/usr/lib/x86_64-linux-gnu/jni:/usr/lib/aarch64-linux-gnu/jni"},
		{"-Dfile.encoding=UTF-8"},
		{"-XX:TieredStopAtLevel=1"},
		{"-XX:+UseSerialGC"},
		{"-Xrs"},
	};
	JavaVMInitArgs init = {JNI_VERSION_1_8, sizeof options / sizeof *options, options, JNI_FALSE};
	JavaVM *vm;
	JNIEnv *env;
	if (JNI_CreateJavaVM(&vm, (void **)&env, &init) != JNI_OK) {
		exit(2);
	}

	// If Go wrote to a closed connection, the JVM's handler would run on the small stack of a goroutine.
	signal(SIGPIPE, SIG_IGN);

	jobjectArray args = (*env)->NewObjectArray(env, 2, (*env)->FindClass(env, "java/lang/String"), NULL);
	(*env)->SetObjectArrayElement(env, args, 0, (*env)->NewStringUTF(env, dir));
	(*env)->SetObjectArrayElement(env, args, 1, (*env)->NewStringUTF(env, url));

	jclass app = (*env)->FindClass(env, "ChatApp");
	if (app != NULL) {
		jmethodID start = (*env)->GetStaticMethodID(env, app, "main", "([Ljava/lang/String;)V");
		(*env)->CallStaticVoidMethod(env, app, start, args);
	}
	if ((*env)->ExceptionCheck(env)) {
		(*env)->ExceptionDescribe(env);
		exit(1);
	}
	exit(0);
}

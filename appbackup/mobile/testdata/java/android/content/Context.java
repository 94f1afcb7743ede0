package android.content;

/** This is the only class of Android that gobind's code needs. */
public class Context {}

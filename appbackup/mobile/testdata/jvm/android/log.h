// This is the only part of Android's C library that gobind's code needs.
#pragma once

#include <stdio.h>

enum { ANDROID_LOG_INFO, ANDROID_LOG_FATAL };

#define __android_log_print(level, tag, ...) fprintf(stderr, __VA_ARGS__)

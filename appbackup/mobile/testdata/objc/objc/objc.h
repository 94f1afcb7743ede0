// This file declares the parts of Apple's runtime that gobind's code uses.
#pragma once

#include <stdbool.h>

#define nil ((void *)0)
#define YES __objc_yes
#define NO __objc_no

typedef bool BOOL;

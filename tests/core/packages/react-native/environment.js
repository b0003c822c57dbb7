// React Native's own globals, without its user interface.
import "react-native/Libraries/Core/setUpGlobals";
import "react-native/Libraries/Core/setUpPerformance";
import "react-native/Libraries/Core/setUpTimers";
import "react-native/Libraries/Core/setUpXHR";
import "react-native/Libraries/EventEmitter/RCTDeviceEventEmitter";
import { fromByteArray, toByteArray } from "base64-js";

// The last Hermes on npm is older than that of React Native, which has these built in.
globalThis.btoa = (text) => fromByteArray(Array.from(text, (letter) => letter.charCodeAt(0)));
globalThis.atob = (text) => String.fromCharCode(...toByteArray(text.padEnd(Math.ceil(text.length / 4) * 4, "=")));
Object.defineProperty(Array.prototype, "at", {
  value(index) {
    return this[index < 0 ? this.length + index : index];
  },
});
